//! `servers ROOTFS`: boots [`Servers`], prints the path of their laptop program, and removes them when the input ends.

use std::io;
use std::path::Path;

use testkit::Servers;

fn main() -> io::Result<()> {
    let rootfs = std::env::args_os().nth(1).ok_or_else(|| io::Error::other("usage: servers ROOTFS"))?;
    let servers = Servers::boot(&Path::new(&rootfs).canonicalize()?);
    println!("{}", servers.laptop().display());
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}
