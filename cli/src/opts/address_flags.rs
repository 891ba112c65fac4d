//! The node address flags of `orca daemon` and of `orca swarm init|join|restore`.

/// Node addresses as the user specified them: each is an IP address, a network interface name, or empty if not set
#[derive(Debug, Clone, clap::Args)]
pub struct AddressFlags {
    /// Address advertised to other nodes: an IP address, or a network interface whose address may change
    #[arg(long = "advertise-addr", value_name = "ADDRESS[:PORT]", default_value = "", hide_default_value = true)]
    pub advertise: String,
    /// Address on which to accept other nodes [default: 0.0.0.0:2377, or `[::]:2377` if the advertised address is IPv6]
    #[arg(
        id = "listen_addr",
        long = "listen-addr",
        value_name = "ADDRESS[:PORT]",
        default_value = "",
        hide_default_value = true
    )]
    pub listen: String,
    /// Address or interface for container traffic between nodes, if different from the advertised address
    #[arg(long = "data-path-addr", value_name = "ADDRESS", default_value = "", hide_default_value = true)]
    pub data_path: String,
}
