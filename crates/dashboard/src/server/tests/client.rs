//! A dashboard on a loopback port whose daemon is unreachable, and a client for it.

use std::net::SocketAddr;
use std::sync::Arc;

use api::client::Connection;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Request, Response};
use bytes::Bytes;
use hyper_util::rt::TokioIo;
use model::access::{Principal, Role};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Error;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use crate::app::{App, Context};
use crate::server::{Assets, Dashboard, Links, Listener};

pub const SCRIPT: &str = "console.log(1)";

pub type WebSocket = WebSocketStream<TcpStream>;

pub struct Server {
    pub address: SocketAddr,
    pub links: Links,
    /// Contains the bundle in `dist`, and the file `private`.
    pub directory: tempfile::TempDir,
}

impl Server {
    pub async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(directory.path().join("dist/assets")).unwrap();
        for (name, content) in
            [("dist/index.html", "<head></head>"), ("dist/assets/a-1.js", SCRIPT), ("private", "private")]
        {
            std::fs::write(directory.path().join(name), content).unwrap();
        }

        let refuse = tower::service_fn(|_: axum::http::Uri| async {
            Err::<TokioIo<TcpStream>, _>(std::io::Error::other("refused"))
        });
        let channel = tonic::transport::Endpoint::from_static("http://orca.local").connect_with_connector_lazy(refuse);
        let dashboard = Dashboard {
            listener: Listener::bind(Some(([127, 0, 0, 1], 0).into()), None).await.unwrap(),
            assets: Assets::open(Some(directory.path().join("dist"))).unwrap(),
            app: App::new(Connection::new(channel, false), Context::default(), Principal::new("ann", Role::Viewer)),
            sessions: Arc::default(),
        };

        let links = dashboard.links();
        tokio::spawn(dashboard.serve());
        Self { address: links.origin.trim_start_matches("http://").parse().unwrap(), links, directory }
    }

    /// Returns a client that sends the headers of the dashboard's own page, without a session.
    pub fn anonymous(&self) -> Client {
        Client { address: self.address, headers: HeaderMap::new() }.at(&self.address.to_string())
    }

    pub async fn signed_in(&self) -> Client {
        self.anonymous().sign_in(&self.links.create().unwrap()).await
    }
}

#[derive(Clone)]
pub struct Client {
    address: SocketAddr,
    headers: HeaderMap,
}

impl Client {
    pub fn header(&self, name: &str) -> &str {
        self.headers[name].to_str().unwrap()
    }

    pub fn with(&self, name: &'static str, value: &str) -> Self {
        let mut client = self.clone();
        client.headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        client
    }

    pub fn without(&self, name: &str) -> Self {
        let mut client = self.clone();
        client.headers.remove(name);
        client
    }

    /// Returns a client whose address bar shows `host`.
    pub fn at(&self, host: &str) -> Self {
        self.with("host", host).with("origin", &format!("http://{host}"))
    }

    #[expect(clippy::disallowed_methods, reason = "the tests control the connection")]
    async fn send(&self, method: &str, path: &str, body: Body) -> Response<Bytes> {
        let stream = TokioIo::new(TcpStream::connect(self.address).await.unwrap());
        let (mut sender, connection) = hyper::client::conn::http1::handshake::<_, Body>(stream).await.unwrap();
        tokio::spawn(connection);
        let mut request = Request::builder().method(method).uri(path).body(body).unwrap();
        *request.headers_mut() = self.headers.clone();
        let (head, body) = sender.send_request(request).await.unwrap().into_parts();
        Response::from_parts(head, axum::body::to_bytes(Body::new(body), usize::MAX).await.unwrap())
    }

    pub async fn get(&self, path: &str) -> Response<Bytes> {
        self.send("GET", path, Body::empty()).await
    }

    pub async fn status(&self, method: &str, path: &str) -> u16 {
        self.send(method, path, Body::empty()).await.status().as_u16()
    }

    pub async fn redeem(&self, link: &str) -> Response<Bytes> {
        let (_, token) = link.split_once("#token=").unwrap();
        self.send("POST", "/api/sign-in", json!({ "token": token }).to_string().into()).await
    }

    pub async fn sign_in(&self, link: &str) -> Self {
        let response = self.redeem(link).await;
        let (cookie, _) = response.headers()["set-cookie"].to_str().unwrap().split_once(';').unwrap();
        let body: Value = serde_json::from_slice(response.body()).unwrap();
        self.with("cookie", cookie).with("x-orca-key", body["key"].as_str().unwrap())
    }

    /// Opens `/api/live` as a browser does, or returns the status of the rejection.
    pub async fn live(&self) -> Result<WebSocket, u16> {
        let key = self.headers.get("x-orca-key").map_or("", |key| key.to_str().unwrap());
        let client = self.without("x-orca-key").with("sec-websocket-protocol", &format!("orca, key.{key}"));
        let mut request = format!("ws://{}/api/live", self.address).into_client_request().unwrap();
        request.headers_mut().extend(client.headers);
        match tokio_tungstenite::client_async(request, TcpStream::connect(self.address).await.unwrap()).await {
            Ok((socket, _)) => Ok(socket),
            Err(Error::Http(response)) => Err(response.status().as_u16()),
            Err(error) => panic!("{error}"),
        }
    }
}
