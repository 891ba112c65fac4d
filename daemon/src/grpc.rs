//! The daemon's gRPC servers.

use tonic::transport::Server;

/// Returns a server builder with Orca's HTTP/2 settings.
pub fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(api::client::STREAM_WINDOW)
        .initial_connection_window_size(api::client::CONNECTION_WINDOW)
        .max_frame_size(api::client::FRAME_MAX)
        // Detect clients whose machine is down, and cancel their pending requests.
        .http2_keepalive_interval(Some(std::time::Duration::from_secs(60)))
}
