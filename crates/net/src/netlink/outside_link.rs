//! A temporary network namespace that is connected to the host like another machine.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::os::fd::AsFd;
use std::path::Path;

use super::link_conf::TRANSIT_CONF;
use super::message::Batch;
use super::route::{self, Route};
use super::rtnetlink::{self, Address, Peer, veth_mac};
use super::socket::Netlink;
use super::{dump, netns};
use crate::Error;
use crate::plan::{Family, NodeKey};

/// Names the namespace in error messages. It is mounted nowhere.
const NAME: &str = "of the outside client";
const CLIENT_DEVICE: &str = "eth0";
/// An address from a range for documentation (RFC 5737), to which only the default route leads.
const UNKNOWN_HOST: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 127);

/// The host's interface to other machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uplink {
    pub name: String,
    pub address: Ipv4Addr,
}

impl Uplink {
    /// Returns the interface of the default route, or else the first one that is not Orca's and has an address.
    pub(crate) fn find(key: &NodeKey) -> Result<Option<Self>, Error> {
        let socket = Netlink::route()?;
        let mut devices = Vec::new();
        dump::devices(&socket, |device| devices.push(device))?;
        devices.retain(|device| {
            let is_ours = device.name.starts_with(&key.device_prefix()) || device.alias == Some(key.bridge_alias());
            device.is_up && device.index != rtnetlink::LOOPBACK && !is_ours
        });

        let mut all = Vec::new();
        dump::addresses(&socket, |found| {
            let device = devices.iter().find(|device| device.index == found.index);
            if let (Some(device), IpAddr::V4(address)) = (device, found.address) {
                all.extend((!address.is_link_local()).then(|| Self { name: device.name.clone(), address }));
            }
        })?;

        // Connecting a UDP socket selects a route, and sends nothing.
        let routed = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| {
            socket.connect((UNKNOWN_HOST, 9))?;
            socket.local_addr()
        });
        let preferred = all.iter().find(|uplink| routed.as_ref().is_ok_and(|source| source.ip() == uplink.address));
        Ok(preferred.or(all.first()).cloned())
    }
}

/// The namespace and its veth pair. Both disappear with this value, also if the process is killed.
#[derive(Debug)]
pub(crate) struct OutsideLink {
    namespace: File,
    device: String,
}

impl OutsideLink {
    /// Creates a namespace that has the address `client`, and that sends all packets to the host's interface `device`.
    pub(crate) fn create(device: &str, client: Ipv4Addr) -> Result<Self, Error> {
        let link = Self { namespace: netns::create_unmounted(Path::new(NAME))?, device: device.into() };
        let host = Netlink::route()?;
        let inside = link.run(Netlink::route)?;
        let client = IpAddr::V4(client);
        let client_mac = veth_mac(CLIENT_DEVICE);

        let mut batch = Batch::default();
        rtnetlink::remove(&mut batch, device);
        let peer = Peer { name: CLIENT_DEVICE, netns: link.namespace.as_fd(), mac: Some(client_mac) };
        rtnetlink::create_veth(&mut batch, device, &peer, None);
        host.execute(&batch, &[libc::ENODEV])?;

        let index = index_of(&host, device)?;
        let mut batch = Batch::default();
        rtnetlink::configure(&mut batch, index, &TRANSIT_CONF);
        rtnetlink::set_up(&mut batch, index);
        rtnetlink::add_neighbour(&mut batch, index, client, client_mac);
        route::add_route(&mut batch, &Route::to(rtnetlink::host_subnet(client)?, index));
        host.execute(&batch, &[])?;

        let index = index_of(&inside, CLIENT_DEVICE)?;
        let next_hop = Family::V4.next_hop();
        let all = model::IpSubnet::new(Family::V4.unspecified(), 0).ok_or(Error::Malformed { what: "a route" })?;
        let mut batch = Batch::default();
        let address = Address { index, address: client, prefix: 32, scope: 0, mark: None, no_prefix_route: true };
        rtnetlink::add_address(&mut batch, &address);
        rtnetlink::set_up(&mut batch, index);
        rtnetlink::add_neighbour(&mut batch, index, next_hop, veth_mac(device));
        route::add_route(&mut batch, &Route { via: Some(next_hop), ..Route::to(all, index) });
        inside.execute(&batch, &[])?;

        // An interface sends only after the kernel has processed its carrier change. Reading the link forces that.
        index_of(&host, device)?;
        index_of(&inside, CLIENT_DEVICE)?;
        Ok(link)
    }

    /// Runs `work` in the namespace.
    pub(crate) fn run<T: Send>(&self, work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
        netns::within_file(Path::new(NAME), &self.namespace, work)
    }
}

impl Drop for OutsideLink {
    fn drop(&mut self) {
        // The kernel would remove the interface later, with the namespace.
        let _ = super::remove_device(&self.device);
    }
}

fn index_of(socket: &Netlink, name: &str) -> Result<u32, Error> {
    Ok(rtnetlink::find(socket, name)?.ok_or_else(|| Error::NoDevice { name: name.into() })?.index)
}
