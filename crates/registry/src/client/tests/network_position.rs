//! Tests of the addresses that the requests of the operator and of deployers may reach.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http_client::guard::{NodeNetwork, Refusal};
use image::{Store, Unpacker};
use model::access::Scope;
use oci::manifest::Platform;
use url::Url;

use super::credential_leaks::{challenge, redirect, token_service};
use super::scripted::{Server, content};
use super::{image, reporter, settings};
use crate::client::egress::Egress;
use crate::client::endpoint::{endpoints, parse_mirror};
use crate::client::http::{HttpClient, HttpRequest};
use crate::client::{Error, PullRequest, Registries, Requester, Result, Settings};

/// A node with the address 192.0.2.1, on which a deployer publishes port 5000.
struct Node;

impl NodeNetwork for Node {
    fn is_internal(&self, address: IpAddr) -> io::Result<bool> {
        Ok(address == IpAddr::from([192, 0, 2, 1]))
    }

    fn is_confined_port(&self, address: SocketAddr) -> bool {
        address.port() == 5000
    }
}

fn shop() -> Requester {
    Requester::Confined(Scope(["shop".to_owned()].into()))
}

fn operator(listed: &[SocketAddr]) -> Registries {
    let for_deployers = listed.iter().map(ToString::to_string).collect();
    Registries::new(Settings { for_deployers, ..settings() }).with_network(Arc::new(Node))
}

fn deployer(listed: &[SocketAddr]) -> Registries {
    operator(listed).on_behalf_of(shop())
}

async fn resolve(registries: &Registries, registry: impl std::fmt::Display) -> Result<()> {
    registries.resolve(&format!("{registry}/app:1").parse().unwrap(), None).await.map(drop)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T>, expected: Refusal) {
    assert!(matches!(&result, Err(Error::Forbidden { reason, .. }) if *reason == expected), "{result:?}");
}

#[tokio::test]
async fn deployer_reaches_no_form_of_an_internal_address() {
    let loopback = "127.0.0.1 127.1 2130706433 0.0.0.0 [::] [::1] [::ffff:127.0.0.1] localhost a.localhost";
    for (hosts, expected) in [
        (loopback, Refusal::Internal),
        ("192.0.2.1 [::ffff:192.0.2.1] [64:ff9b::192.0.2.1]", Refusal::Internal),
        ("169.254.169.254 168.63.129.16 [fd00:ec2::254] [64:ff9b:1::169.254.169.254]", Refusal::Metadata),
    ] {
        for host in hosts.split(' ') {
            let url = Url::parse(&format!("http://{host}:1/")).unwrap();
            assert_refused(deployer(&[]).web_file(&url, None).await, expected);
        }
    }
}

#[tokio::test]
async fn registry_cannot_direct_the_operator_to_metadata() {
    for metadata in ["169.254.169.254:80", "[64:ff9b::168.63.129.16]:80"] {
        let metadata: SocketAddr = metadata.parse().unwrap();
        let challenging = Server::start(move |_| challenge(metadata));
        let redirecting = Server::start(move |request| redirect(metadata, request));

        assert_refused(resolve(&operator(&[]), challenging.address).await, Refusal::Metadata);
        assert_refused(resolve(&operator(&[]), redirecting.address).await, Refusal::Metadata);
    }
}

#[tokio::test]
async fn only_an_address_that_the_operator_wrote_leads_to_metadata() {
    let guard = |url: &str| Egress::default().guard(&Url::parse(url).unwrap(), false);
    let metadata = SocketAddr::from(([169, 254, 169, 254], 80));
    let public = SocketAddr::from(([192, 0, 2, 9], 80));

    assert_eq!(guard("http://r.test/").admit(vec![metadata, public]).await.unwrap(), [public]);
    assert_eq!(guard("http://169.254.169.254/").admit(vec![metadata]).await.unwrap(), [metadata]);
}

#[tokio::test]
async fn deployer_uses_only_listed_local_servers() {
    let image = image();
    let tokens = token_service();
    let realm = tokens.address;
    let server = Server::start(move |request| match request.authorization {
        Some(_) => content(&image, request),
        None => challenge(realm),
    });
    let registry = server.address;

    assert_refused(resolve(&deployer(&[realm]), registry).await, Refusal::Internal);
    assert!(server.requests().is_empty());

    assert_refused(resolve(&deployer(&[registry]), registry).await, Refusal::Internal);
    assert!(tokens.requests().is_empty());

    resolve(&deployer(&[registry, realm]), registry).await.unwrap();

    let mirrored = deployer(&[]);
    let mirror = parse_mirror(&format!("http://{registry}")).unwrap();
    mirrored.set_endpoints(vec![mirror], Vec::new(), vec![realm.to_string()]);
    resolve(&mirrored, "docker.io").await.unwrap();
}

#[tokio::test]
async fn redirect_target_cannot_direct_a_deployer_to_a_listed_server() {
    let tokens = token_service();
    let realm = Url::parse(&format!("http://{}/token", tokens.address)).unwrap();
    let call = HttpRequest::new(http::Method::GET, realm, true);
    let egress = Egress { requester: shop(), network: None, allowed: vec![tokens.address.to_string()] };
    let client = HttpClient::new(Arc::new(settings()), egress);
    client.get(&call).await.unwrap();

    let target = Url::parse("https://other.test/").unwrap();
    assert_refused(client.for_redirect_target(&target).get(&call).await, Refusal::Internal);
}

#[tokio::test]
async fn trusted_registry_may_name_private_addresses_but_not_metadata() {
    let trusted = vec!["192.0.2.7".to_owned()];
    let client = HttpClient::new(Arc::new(Settings { trusted, ..settings() }), Egress::default());
    let url = |host: &str| Url::parse(&format!("https://{host}/")).unwrap();

    for private in [url("10.0.0.1"), url("localhost")] {
        assert!(!client.check_redirect(&url("192.0.2.7"), &private, false).await.unwrap());
        for (from, after_public_server) in [("192.0.2.8", false), ("192.0.2.7", true)] {
            let error = client.check_redirect(&url(from), &private, after_public_server).await.unwrap_err();
            assert!(error.to_string().contains("--trusted-registry"), "{error}");
        }
    }
    assert_refused(client.check_redirect(&url("192.0.2.7"), &url("169.254.169.254"), false).await, Refusal::Metadata);
}

#[test]
fn other_registry_cannot_direct_a_deployer_to_a_listed_server() {
    let listed = ["own.test".to_owned(), "localhost:5001".to_owned()];
    let realm = Url::parse("http://localhost:5001/token").unwrap();
    let egress = Egress { requester: shop(), ..Egress::default() };

    for (domain, is_confined) in [("own.test", false), ("own.test:8443", true), ("other.test", true)] {
        let registry = endpoints(domain, &[], &[]).unwrap().remove(0);
        assert_eq!(egress.for_registry(&registry, &listed).guard(&realm, true).is_confined, is_confined, "{domain}");
    }
}

#[tokio::test]
async fn deployer_cannot_use_the_client_certificate_of_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let host = dir.path().join("r.test");
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    std::fs::create_dir(&host).unwrap();
    std::fs::write(host.join("client.cert"), certificate.pem()).unwrap();
    std::fs::write(host.join("client.key"), key.serialize_pem()).unwrap();

    let registries = Registries::new(Settings { certificates: vec![dir.path().to_owned()], ..settings() });
    assert_refused(resolve(&registries.on_behalf_of(shop()), "r.test").await, Refusal::ClientCertificate);
}

#[tokio::test]
async fn port_of_a_deployer_is_not_a_local_registry() {
    assert_refused(resolve(&operator(&[]), "localhost:5000").await, Refusal::ConfinedPort);
}

async fn pull(registries: &Registries, store: &Arc<Store>, registry: SocketAddr) -> Result<()> {
    let reference = format!("{registry}/app:1").parse().unwrap();
    let request = PullRequest { reference, all_tags: false, platform: Platform::host(), credentials: None, now: 1 };
    registries.pull(store, &Unpacker::InProcess, request, &reporter()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_download_of_a_deployer_does_not_block_the_operator() {
    let image = image();
    let served = Arc::clone(&image);
    let honest = Server::start(move |request| content(&served, request));

    let layer = oci::Digest::sha256(&image.layer).to_string();
    let (report_stall, mut stalls) = tokio::sync::mpsc::unbounded_channel::<()>();
    let (_until_the_end, ended) = std::sync::mpsc::channel::<()>();
    let stalling = Server::start(move |request| {
        if request.target.contains(&layer) {
            let _ = report_stall.send(());
            let _ = ended.recv();
        }
        content(&image, request)
    });

    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(dir.path()).unwrap());
    let operator = operator(&[stalling.address]);
    let deployer = operator.on_behalf_of(shop());
    let second = async {
        stalls.recv().await.unwrap();
        tokio::time::timeout(Duration::from_secs(60), pull(&operator, &store, honest.address)).await
    };

    tokio::select! {
        result = pull(&deployer, &store, stalling.address) => panic!("the stalled pull ended first: {result:?}"),
        result = second => result.unwrap().unwrap(),
    }
}
