//! `orca dashboard`: serves the web UI for the current context.

mod browser;

use std::io::Read;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use api::client::Connection;
use clap::Args;
use dashboard::{Assets, Context, Dashboard, LINK_LIFETIME, Links, Listener, Tls};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use self::browser::Browser;
use crate::client::{Client, DaemonTarget};
use crate::context::{self, ConnectionOptions};
use crate::error::{Error, Result};
use crate::output::safe::SafeText;
use crate::output::terminal::stdin_is_terminal;
use crate::server_tls;

/// Arguments of `orca dashboard`.
#[derive(Debug, Args)]
pub struct DashboardArgs {
    /// Address and port to listen on; addresses other than loopback require TLS (default: 127.0.0.1:7380, or a free
    /// port if that is in use)
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = listen_address)]
    listen: Option<SocketAddr>,
    /// Print the sign-in link without opening a browser
    #[arg(long)]
    no_open: bool,
    /// Serve HTTPS with this certificate file, including any intermediate certificates
    #[arg(long, value_name = "FILE", requires = "tlskey")]
    tlscert: Option<PathBuf>,
    /// Path to the key file for --tlscert
    #[arg(long, value_name = "FILE", requires = "tlscert")]
    tlskey: Option<PathBuf>,
    /// Serve the UI from this directory instead of the binary
    #[arg(long, value_name = "DIR", hide = true)]
    assets: Option<PathBuf>,
}

/// Parses `IP:PORT`, `localhost:PORT` or a port on loopback.
fn listen_address(text: &str) -> Result<SocketAddr, &'static str> {
    match text.strip_prefix("localhost:").unwrap_or(text).parse() {
        Ok(port) => Ok(SocketAddr::new(dashboard::DEFAULT_ADDRESS.ip(), port)),
        Err(_) => text.parse().map_err(|_| "expected an IP address and a port, such as 127.0.0.1:7380"),
    }
}

/// Serves the dashboard until the process receives SIGINT or SIGTERM.
pub async fn run(host: &DaemonTarget, args: DashboardArgs) -> Result<()> {
    let tls = args.tlscert.zip(args.tlskey).map(|(cert, key)| server_tls::load(&cert, &key)).transpose()?;
    let listener = Listener::bind(args.listen, tls.map(|(config, certificate)| Tls { config, certificate })).await?;
    let assets = Assets::open(args.assets)?;
    let client = Client::connect_or_start(host).await?;
    let dashboard = Dashboard::new(listener, assets, Connection::clone(&client), describe(host)).await?;

    let handle = |kind| signal(kind).map_err(|source| Error::Terminal { action: "install a signal handler", source });
    let mut interrupt = handle(SignalKind::interrupt())?;
    let mut terminate = handle(SignalKind::terminate())?;
    let mut link_signal = handle(SignalKind::user_defined1())?;
    let mut enter = enter_presses();
    let links = dashboard.links();
    announce(host, &dashboard)?;
    if !args.no_open
        && let Some(browser) = Browser::find()
    {
        let link = links.create_for_user(browser.uid)?;
        tokio::spawn(browser.open(link));
    }
    let mut serving = std::pin::pin!(dashboard.serve());
    loop {
        tokio::select! {
            never = &mut serving => match never {},
            Some(()) = enter.recv() => print_link(&links)?,
            _ = link_signal.recv() => print_link(&links)?,
            _ = interrupt.recv() => return Ok(()),
            _ = terminate.recv() => return Ok(()),
        }
    }
}

fn describe(host: &DaemonTarget) -> Context {
    let is_default_current =
        || context::resolve(&ConnectionOptions::default().with_environment()).is_ok_and(|it| !it.explicit);
    let flags = match (host.context.as_str(), host.explicit) {
        (context::DEFAULT, true) => vec!["-H".into(), host.address.clone()],
        (context::DEFAULT, false) if is_default_current() => Vec::new(),
        (name, _) => vec!["--context".into(), name.into()],
    };
    Context { name: host.context.clone(), address: host.address.clone(), flags }
}

/// Prints the first link to standard output, and its explanation to standard error.
fn announce(host: &DaemonTarget, dashboard: &Dashboard) -> Result<()> {
    let user = dashboard.principal();
    eprintln!("The dashboard is connected to {} as {} ({}). Sign in at:\n", host.address, user.name, user.role);
    print_link(&dashboard.links())?;
    eprintln!("\nThe link works once, and expires in {} minutes.", LINK_LIFETIME.as_secs() / 60);
    if stdin_is_terminal() {
        eprintln!("Press Enter for another link, or Ctrl+C to stop.");
    } else {
        eprintln!("For another link, run: kill -USR1 {}", std::process::id());
    }
    Ok(())
}

fn print_link(links: &Links) -> Result<()> {
    let printed = SafeText::new(&links.create()?).push("\n").print();
    printed.map_err(|source| Error::Terminal { action: "print the sign-in link", source })
}

/// Returns a channel that receives one item for each line of standard input.
fn enter_presses() -> mpsc::Receiver<()> {
    // Reading the terminal would stop a background job, and the server with it. Without SIGTTIN, it fails with EIO.
    // SAFETY: `SIG_IGN` installs no handler.
    unsafe { libc::signal(libc::SIGTTIN, libc::SIG_IGN) };
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        for byte in std::io::stdin().lock().bytes() {
            match byte {
                Ok(b'\n') if sender.blocking_send(()).is_err() => return,
                Ok(_) => {}
                Err(error) if error.raw_os_error() == Some(libc::EIO) => std::thread::sleep(Duration::from_secs(1)),
                Err(_) => return,
            }
        }
    });
    receiver
}
