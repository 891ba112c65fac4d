//! The HTTP and HTTPS reverse proxy that serves the routes of services on every node.
