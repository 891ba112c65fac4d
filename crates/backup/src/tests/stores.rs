use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::store::store_request::Operation;
use api::store::{FileEntry, StoreRequest, StoreResponse};
use bytes::Bytes;

use super::noise;
use crate::id::Id;
use crate::layout::FileKind;
use crate::{Access, Confined, Directory, Entry, ErrorKind, Prefix, SharedStore, Store, link, remote};

async fn directory() -> (tempfile::TempDir, SharedStore) {
    let temp = tempfile::tempdir().unwrap();
    let store: SharedStore = Arc::new(Directory::initialize(temp.path()).await.unwrap());
    (temp, store)
}

#[tokio::test]
async fn remote_store_keeps_the_contract() {
    let (temp, store) = directory().await;
    let (near, far) = tokio::net::UnixStream::pair().unwrap();
    let (responses, requests) = link::open::<StoreResponse, StoreRequest>(far);
    let server = tokio::spawn(remote::serve(store, requests, responses, identity));
    let (requests, responses) = link::open::<StoreRequest, StoreResponse>(near);
    let store = Prefix::new(remote::connect(requests, identity, responses), "p");

    let large = noise(1, 17 << 20);
    tokio::try_join!(store.write("a/large", large.clone()), store.write("ab", Bytes::new())).unwrap();
    assert!(store.read("a/large", None).await.unwrap() == large);
    assert_eq!(store.read("a/large", Some(3..9)).await.unwrap(), large.slice(3..9));
    assert_eq!(store.list("a").await.unwrap(), [Entry { name: "a/large".into(), size: 17 << 20 }]);

    store.write("ab", Bytes::new()).await.unwrap();
    assert_eq!(store.write("ab", "x".into()).await.unwrap_err().kind, ErrorKind::Exists);

    for name in ["ab", "ab", "a/large"] {
        store.delete(name).await.unwrap();
    }
    assert_eq!(store.read("ab", None).await.unwrap_err().kind, ErrorKind::NotFound);
    assert!(!temp.path().join("p").exists());

    server.abort();
    assert_eq!(store.list("").await.unwrap_err().kind, ErrorKind::Unavailable);
}

#[tokio::test]
async fn server_refuses_oversized_writes() {
    let (_temp, store) = directory().await;
    let write = |size| Operation::Write(FileEntry { name: "a".into(), size });

    for operations in [vec![write(u64::MAX)], vec![write(1), Operation::Data("ab".into())]] {
        let frames = operations.into_iter().map(|operation| StoreRequest { id: 1, operation: Some(operation) });
        let (responses, _unread) = tokio::sync::mpsc::channel::<StoreResponse>(1);
        assert!(remote::serve(store.clone(), futures::stream::iter(frames), responses, identity).await.is_err());
    }
}

#[tokio::test]
async fn directory_writes_only_inside_an_initialized_target() {
    let (temp, store) = directory().await;
    let outside = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(outside.path(), temp.path().join("link")).unwrap();

    for name in ["link/a", "../a", "/a"] {
        assert!(store.write(name, Bytes::new()).await.is_err(), "{name}");
    }

    let unmounted = Directory::new(outside.path());
    assert_eq!(unmounted.write("a", Bytes::new()).await.unwrap_err().kind, ErrorKind::Unavailable);
    assert_eq!(unmounted.list("").await.unwrap_err().kind, ErrorKind::Unavailable);
    assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn confined_store_only_appends() {
    let (_temp, store) = directory().await;
    for name in ["r/keys/node", "r/keys/operator", "r2/config"] {
        store.write(name, Bytes::new()).await.unwrap();
    }

    let is_allowed = Arc::new(AtomicBool::new(true));
    let confine = |access| {
        let is_allowed = is_allowed.clone();
        let repositories = [("r".to_owned(), "node".to_owned())].into();
        Confined::new(store.clone(), repositories, access, move || is_allowed.load(Ordering::Relaxed))
    };
    let node = confine(Access::Append { max_bytes: 100 });
    let name = |kind: FileKind| format!("r/{}", kind.name(Id::of(b"x")));
    let pack = name(FileKind::Pack);

    node.write(&pack, "x".into()).await.unwrap();
    assert_eq!(node.list("r/keys").await.unwrap(), [Entry { name: "r/keys/node".into(), size: 0 }]);

    let refused = [
        node.write(&name(FileKind::Index), "y".into()).await,
        node.write(&name(FileKind::Key), "x".into()).await,
        node.write(&name(FileKind::Mark), "x".into()).await,
        node.write("r/config", "x".into()).await,
        node.delete(&pack).await,
        node.read("r/keys/operator", None).await.map(drop),
        node.read("r2/config", None).await.map(drop),
        node.list("").await.map(drop),
        confine(Access::Append { max_bytes: 100 }).trusting_names().write(&name(FileKind::Key), "x".into()).await,
        confine(Access::ReadOnly).write(&pack, "x".into()).await,
        confine(Access::Append { max_bytes: 0 }).write(&pack, "x".into()).await,
    ];
    assert_eq!(refused.map(|result| result.err().map(|error| error.kind)), [Some(ErrorKind::Denied); 11]);

    is_allowed.store(false, Ordering::Relaxed);
    assert_eq!(node.read(&pack, None).await.unwrap_err().kind, ErrorKind::Denied);
}
