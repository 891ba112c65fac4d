//! How a subnet is divided between nodes and VIPs, and which parts of it are free. Pure.
//!
//! VIPs have a separate part, and nodes lease the rest. When one part is full, its side uses the other part too,
//! except for the first block there, so that nodes and VIPs always keep some addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::{IpSubnet, Network};

use crate::state::State;

/// Prefix length of a node's IPv4 block: 16 addresses, so a default subnet fits 900 nodes.
const BLOCK_PREFIX: u8 = 28;
/// Prefix length of a block in a small, user-defined subnet: 8 addresses, so a /24 fits 24 nodes.
const SMALL_BLOCK_PREFIX: u8 = 29;
/// Prefix length of the largest single block for a node with many tasks: 64 addresses. Also the minimum size of the VIP
/// block.
const LARGE_BLOCK_PREFIX: u8 = 26;
/// The number of bits by which a node's block prefix is longer than the subnet's prefix. The resulting prefix length is
/// clamped between `BLOCK_PREFIX` and `SMALL_BLOCK_PREFIX`.
const NODE_BLOCK_BITS: u8 = 6;
/// The number of bits by which the VIP block's prefix is longer than the subnet's prefix. This gives 1,024 VIPs in a
/// default subnet.
const VIP_BLOCK_BITS: u8 = 4;

/// The part of a range in which a node may get a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Area {
    OutsideVipBlock,
    Anywhere,
}

/// One subnet of a network.
#[derive(Clone, Copy)]
pub struct Layout<'a> {
    state: &'a State,
    network: &'a Network,
    subnet: IpSubnet,
    /// The part of the subnet from which addresses are allocated.
    pub range: IpSubnet,
    /// `None` if the subnet has no VIPs.
    pub vip_block: Option<IpSubnet>,
    /// The prefix length of the smallest block.
    block_prefix: u8,
}

impl<'a> Layout<'a> {
    pub fn new(state: &'a State, network: &'a Network, subnet: IpSubnet) -> Self {
        let range = network.spec.ipam.range_of(subnet);
        let vip_block = vip_block(&range).filter(|_| !network.spec.is_shared_link());
        Self { state, network, subnet, range, vip_block, block_prefix: block_prefix(&range) }
    }

    /// Returns the layout of each subnet of `network`.
    pub fn all(state: &'a State, network: &'a Network) -> impl Iterator<Item = Self> {
        network.subnets.iter().map(move |subnet| Self::new(state, network, *subnet))
    }

    pub fn subnet(&self) -> IpSubnet {
        self.subnet
    }

    /// Returns whether a node could get another block.
    pub fn has_free_block(&self, area: Area) -> bool {
        // Static address reservations may make the remaining blocks unusable.
        if !self.network.claims.is_empty() {
            return FreeSpace::new(*self).find_block(1, area, &BTreeSet::new()).is_some();
        }
        self.free_addresses(area) > 0
    }

    /// Returns whether so little is free that nodes get no spare addresses.
    pub fn is_scarce(&self) -> bool {
        self.is_scarce_with(self.free_addresses(Area::OutsideVipBlock))
    }

    fn is_scarce_with(&self, free: u128) -> bool {
        free < self.range.size() / 4 || free <= self.block_size()
    }

    /// Returns the total size of the free blocks. Blocks are disjoint multiples of the smallest one, so it is enough to
    /// add up their sizes.
    fn free_addresses(&self, area: Area) -> u128 {
        let closed = self.closed_to_nodes(area);
        let is_open = |address: IpAddr| self.range.contains(address) && !closed.is_some_and(|it| it.contains(address));

        let leases = self.network.leases.values().flatten();
        let leased: u128 = leases.filter(|block| is_open(block.network())).map(IpSubnet::size).sum();

        // Most VIPs are at the start of the range, where no node can have a block anyway.
        let skipped = closed.filter(|part| part.network() == self.range.network()).map_or(0, |part| part.size());
        let first = self.range.nth(skipped).into_iter();
        let vips = first.flat_map(|first| self.state.vips_from(self.network.id, first)).map(|(address, _)| address);
        let with_vips = BTreeSet::from_iter(vips.filter(|vip| is_open(*vip)).filter_map(|vip| self.block_of(vip)));

        let taken = leased + with_vips.len() as u128 * self.block_size() + closed.map_or(0, |part| part.size());
        if self.block_size() == 0 { 0 } else { self.range.size().saturating_sub(taken) }
    }

    fn closed_to_nodes(&self, area: Area) -> Option<IpSubnet> {
        match area {
            Area::OutsideVipBlock => self.vip_block,
            Area::Anywhere => self.vip_block.map(|vips| vips.block(self.block_prefix, 0).unwrap_or(vips)),
        }
    }

    fn block_of(&self, address: IpAddr) -> Option<IpSubnet> {
        IpSubnet::new(address, self.block_prefix)
    }

    /// Returns the size of the smallest block, or 0 if the range is smaller than that.
    fn block_size(&self) -> u128 {
        self.range.block(self.block_prefix, 0).map_or(0, |block| block.size())
    }

    /// Returns the address that a node takes for itself if these are its blocks.
    pub fn node_address(&self, blocks: &[IpSubnet]) -> Option<IpAddr> {
        let blocks = blocks.iter().filter(|block| self.subnet.covers(block));
        let mut addresses = blocks.flat_map(|block| (0..block.size()).map_while(|offset| block.nth(offset)));
        addresses.find(|address| *address != self.subnet.network() && !self.is_reserved(*address))
    }

    pub fn is_reserved(&self, address: IpAddr) -> bool {
        self.network.spec.ipam.reserved().any(|reserved| reserved == address)
    }
}

/// What is free in one subnet during a pass of the allocator, which must lease blocks before it chooses VIPs.
pub struct FreeSpace<'a> {
    layout: Layout<'a>,
    leased: BTreeSet<IpSubnet>,
    /// The total size of the free blocks outside the VIP block.
    free: u128,
    /// The offset in the range below which no block outside the VIP block is free.
    block_search_start: u128,
    /// The number of candidates for a VIP that are known to be taken.
    vip_search_start: u128,
}

impl<'a> FreeSpace<'a> {
    pub fn new(layout: Layout<'a>) -> Self {
        Self {
            layout,
            leased: layout.network.leases.values().flatten().copied().collect(),
            free: layout.free_addresses(Area::OutsideVipBlock),
            block_search_start: 0,
            vip_search_start: 0,
        }
    }

    /// Returns how many addresses a node may lease without needing them. They never use up the free blocks.
    pub fn spare_addresses(&self) -> u128 {
        if self.layout.is_scarce_with(self.free) { 0 } else { self.free / 2 }
    }

    /// Records that a node gets `block`.
    pub fn lease(&mut self, block: IpSubnet) {
        self.leased.insert(block);
        if !self.is_in_vip_block(&block) {
            self.free = self.free.saturating_sub(block.size());
        }
    }

    /// Returns a free block for a node that needs `missing` more addresses. The block has at most that many addresses,
    /// unless even the smallest block size is larger. Prefers blocks without the static addresses in `fixed`, which the
    /// node would have to keep free.
    pub fn find_block(&mut self, missing: u128, area: Area, fixed: &BTreeSet<IpAddr>) -> Option<IpSubnet> {
        self.skip_taken_blocks();
        let Layout { range, block_prefix: least, .. } = self.layout;
        let is_clean = |block: &IpSubnet| !fixed.iter().any(|address| block.contains(*address));

        let wanted = if range.is_ipv4() { 32 - missing.max(1).ilog2().min(31) as u8 } else { least };
        let mut prefixes = wanted.max(LARGE_BLOCK_PREFIX).min(least)..=least;
        let clean = prefixes.find_map(|prefix| self.free_blocks(prefix).find(is_clean));

        clean.or_else(|| self.free_blocks(least).next()).or_else(|| self.last_free_in_vip_block(area))
    }

    fn skip_taken_blocks(&mut self) {
        while let Some(block) = self.layout.range.nth(self.block_search_start).and_then(|at| self.layout.block_of(at))
            && (self.is_in_vip_block(&block) || self.is_leased(&block))
        {
            self.block_search_start += block.size();
        }
    }

    /// Returns the free blocks with this prefix length outside the VIP block.
    fn free_blocks(&self, prefix: u8) -> impl Iterator<Item = IpSubnet> {
        let range = self.layout.range;
        let first = range.block(prefix, 0).map_or(0, |block| self.block_search_start / block.size());
        let blocks = (first..).map_while(move |index| range.block(prefix, index));
        blocks.filter(|block| !self.is_in_vip_block(block) && self.is_free(block))
    }

    fn last_free_in_vip_block(&self, area: Area) -> Option<IpSubnet> {
        let vips = self.layout.vip_block.filter(|_| area == Area::Anywhere)?;
        let count = vips.size().checked_div(self.layout.block_size())?;
        let mut blocks = (1..count).rev().filter_map(|index| vips.block(self.layout.block_prefix, index));
        blocks.find(|block| self.is_free(block))
    }

    fn is_in_vip_block(&self, block: &IpSubnet) -> bool {
        self.layout.vip_block.is_some_and(|vips| vips.overlaps(block))
    }

    fn is_free(&self, block: &IpSubnet) -> bool {
        let Layout { state, network, .. } = self.layout;
        // The leasing node needs the block's first address for itself.
        let is_claimed = |own: IpAddr| network.claims.iter().any(|claim| claim.is_active() && claim.address == own);

        !self.is_leased(block)
            && !state.has_vip_in(network.id, *block)
            && !self.layout.node_address(&[*block]).is_some_and(is_claimed)
    }

    /// Returns whether `block` overlaps a leased block. Leased blocks are disjoint, so only the last one that starts
    /// before the end of `block` can overlap it.
    pub fn is_leased(&self, block: &IpSubnet) -> bool {
        let end = block.nth(block.size() - 1).and_then(single_address);
        end.is_some_and(|end| self.leased.range(..=end).next_back().is_some_and(|other| other.overlaps(block)))
    }

    /// Takes a free address for a VIP: the lowest of the VIP block, or else the highest of the range. Nodes lease from
    /// the other end, so those VIPs share few blocks.
    pub fn take_vip(&mut self, fixed: &BTreeSet<IpAddr>) -> Option<IpAddr> {
        let Layout { state, network, subnet, range, vip_block, block_prefix } = self.layout;
        let vip_block = vip_block?;
        let mut blocks = (0..).map_while(|index| range.block(block_prefix, index));
        let first_of_nodes = blocks.find(|block| !vip_block.overlaps(block));

        loop {
            self.vip_search_start += 1;
            let address = match self.vip_search_start.checked_sub(vip_block.size()) {
                // Offset 0 is skipped because it is the network address.
                None => vip_block.nth(self.vip_search_start)?,
                Some(beyond) => range.nth(range.size().checked_sub(beyond + 1)?)?,
            };

            let is_other_part = !vip_block.contains(address) && !first_of_nodes.is_some_and(|it| it.contains(address));
            let is_candidate = self.vip_search_start < vip_block.size() || is_other_part && subnet.is_usable(address);
            let single = single_address(address)?;
            if is_candidate
                && !state.has_vip_in(network.id, single)
                && !self.is_leased(&single)
                && !fixed.contains(&address)
                && !self.layout.is_reserved(address)
            {
                return Some(address);
            }
        }
    }
}

fn single_address(address: IpAddr) -> Option<IpSubnet> {
    IpSubnet::new(address, if address.is_ipv4() { 32 } else { 128 })
}

/// Returns the prefix length of the subnet's smallest block. A block covers at most a quarter of a small subnet. An
/// IPv6 subnet has blocks for about 1,000 nodes.
fn block_prefix(subnet: &IpSubnet) -> u8 {
    if !subnet.is_ipv4() {
        return subnet.prefix().saturating_add(10).min(126);
    }
    let prefix = subnet.prefix();
    prefix.saturating_add(NODE_BLOCK_BITS).clamp(BLOCK_PREFIX, SMALL_BLOCK_PREFIX).max(prefix.saturating_add(2)).min(30)
}

/// Returns the block of an address range in which VIPs start.
///
/// For IPv4 this is the first sixteenth of the range, but at least 64 addresses or a quarter of the range, whichever is
/// smaller. For IPv6 it is the last block. A small IPv6 range has no VIP block.
fn vip_block(subnet: &IpSubnet) -> Option<IpSubnet> {
    let block = block_prefix(subnet);
    if subnet.is_ipv4() {
        let least = LARGE_BLOCK_PREFIX.max(subnet.prefix().saturating_add(2)).min(30);
        return subnet.block(subnet.prefix().saturating_add(VIP_BLOCK_BITS).min(least), 0);
    }
    let bits = block.checked_sub(subnet.prefix()).filter(|bits| *bits >= 2)?;
    subnet.block(block, (1 << bits) - 1)
}
