//! A proxy with two running backends. Backend N has the address 127.0.0.N, and those above 2 refuse connections.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use model::proxy::{HostCredentials, ProxyBackend, ProxyConfig, RoutedService, TrafficSplit};
use model::{RouteSpec, RouteTls, ServiceId, TaskId};
use parking_lot::Mutex;
use proxy::{Limits, Options, Proxy, Scheme};
use tokio::io::BufReader;
use tokio::net::{TcpSocket, TcpStream};

use super::backend::{self, Observed};
use super::client::{Connection, Reply, bounded};

pub const SHORT: Duration = Duration::from_millis(50);
pub const NEVER: Duration = Duration::from_secs(3600);
pub const NO_LIMITS: Limits = Limits {
    max_connections: 1000,
    max_buffered_bytes: usize::MAX,
    header_timeout: NEVER,
    idle_timeout: NEVER,
    stall_timeout: NEVER,
    response_timeout: NEVER,
    shutdown_grace: NEVER,
    pool_timeout: NEVER,
    ejection_time: NEVER,
    overdue_time: NEVER,
    probe_port: 9,
};

pub struct Fixture {
    pub proxy: Proxy,
    /// Starts with a plain HTTP route from `a.test` to backend 1.
    pub config: ProxyConfig,
    pub http: TcpListener,
    pub https: TcpListener,
    pub first: Arc<Mutex<Observed>>,
    pub second: Arc<Mutex<Observed>>,
    pub target: u16,
    /// Keeps the kernel from giving backend 3's port to another test. It does not listen, so this test still can.
    _third: TcpSocket,
}

impl Fixture {
    pub async fn new() -> Self {
        Self::with_limits(NO_LIMITS).await
    }

    pub async fn with_limits(limits: Limits) -> Self {
        Self::with_options(Options { threads: 1, limits, access_log: None }).await
    }

    pub async fn with_options(options: Options) -> Self {
        let (first, second, third, target) = loop {
            let first = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let port = first.local_addr().unwrap().port();
            if let Ok(second) = tokio::net::TcpListener::bind(("127.0.0.2", port)).await
                && let Ok(third) = reserve(([127, 0, 0, 3], port).into())
            {
                break (backend::start(1, first), backend::start(2, second), third, port);
            }
        };

        let proxy = Proxy::new(options).unwrap();
        let [http, https] = [Scheme::Http, Scheme::Https].map(|scheme| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            proxy.serve(scheme, listener.try_clone().unwrap()).unwrap();
            listener
        });

        let mut fixture =
            Self { proxy, config: ProxyConfig::default(), http, https, first, second, target, _third: third };
        fixture.add("a.test", "", 1);
        fixture.apply();
        fixture
    }

    /// Adds a service with one route and one backend.
    pub fn add(&mut self, host: &str, path: &str, backend: u8) -> &mut RouteSpec {
        let route = RouteSpec {
            host: host.into(),
            path: path.into(),
            target: self.target,
            tls: RouteTls::Off,
            connect_timeout: Some(NEVER),
            response_timeout: Some(NEVER),
            ..RouteSpec::default()
        };

        let index = self.config.services.len();
        self.config.services.push(RoutedService {
            id: ServiceId::from_random(index as u128),
            name: format!("web{index}"),
            routes: vec![route],
            revisions: Vec::new(),
            route_state: model::RouteState::default(),
            backends: vec![task(backend)],
            canary: None,
        });
        &mut self.config.services[index].routes[0]
    }

    pub fn route(&mut self) -> &mut RouteSpec {
        &mut self.config.services[0].routes[0]
    }

    pub fn host(&mut self, name: &str) -> &mut HostCredentials {
        self.config.hosts.entry(name.into()).or_default()
    }

    pub fn apply(&self) {
        assert_eq!(self.proxy.configure(&self.config), [""; 0]);
    }

    /// Sets keys of the first route.
    pub fn apply_keys(&mut self, keys: &[(&'static str, &str)]) {
        for &(key, value) in keys {
            self.route().set(key, value).unwrap();
        }
        self.apply();
    }

    pub fn apply_backends(&mut self, numbers: &[u8]) {
        self.config.services[0].backends = numbers.iter().copied().map(task).collect();
        self.apply();
    }

    pub fn apply_canary(&mut self, stable: u8, canary: u8, release: u64, weight: u8) {
        self.config.services[0].backends = vec![task(stable), ProxyBackend { is_canary: true, ..task(canary) }];
        self.config.services[0].canary = Some(TrafficSplit { release, weight, preview: "open".parse().ok() });
        self.apply();
    }

    /// Waits until the canary has these counts in the status classes.
    pub async fn expect_canary(&self, responses: [u64; 5]) {
        let counts = || self.proxy.canary_stats()[0].canary;
        eventually(|| counts().requests() >= responses.iter().sum()).await;
        assert_eq!(counts().responses, responses);
    }

    pub async fn connect(&self) -> Connection<TcpStream> {
        Connection(BufReader::new(connect(&self.http).await))
    }

    pub async fn send(&self, text: &str) -> Reply {
        self.connect().await.send(text).await
    }

    pub async fn get(&self, path: &str) -> Reply {
        self.connect().await.get("a.test", path).await
    }

    /// Requests `/` with additional header lines.
    pub async fn get_with(&self, fields: &str) -> Reply {
        self.send(&format!("GET / HTTP/1.1\nHost: a.test\n{fields}\n\n")).await
    }
}

pub async fn connect(listener: &TcpListener) -> TcpStream {
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

fn reserve(address: SocketAddr) -> std::io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Occupies an address that neither accepts nor refuses connections. Linux ignores them while the backlog is full.
pub async fn black_hole(address: SocketAddr) -> (tokio::net::TcpListener, TcpStream) {
    let listener = reserve(address).unwrap().listen(0).unwrap();

    let queued = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    rustix::event::poll(&mut [rustix::event::PollFd::new(&listener, rustix::event::PollFlags::IN)], None).unwrap();
    (listener, queued)
}

pub fn task(number: u8) -> ProxyBackend {
    ProxyBackend {
        task: TaskId::from_random(number.into()),
        spec_version: 1,
        address: [127, 0, 0, number].into(),
        source: None,
        is_canary: false,
    }
}

pub async fn eventually(condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    bounded(poll).await;
}
