//! Shows a container its cgroups on a cgroup v1 or hybrid host.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use cgroup::Cgroup;
use nix::mount::MsFlags;

use crate::mount::{Mount, tree};
use crate::rootfs::{Rootfs, create_symlink};

/// Mounts a tmpfs on `point`, and in it the container's own directory of each hierarchy. Every one gets the flags of
/// `mount` (CVE-2023-25809). `context` is the SELinux option of the tmpfs.
pub fn mount_v1(mount: &Mount<'_>, cgroup: &Cgroup, point: &OwnedFd, context: Option<String>) -> io::Result<()> {
    let options: Vec<String> = context.into_iter().chain(["mode=755".to_owned()]).collect();
    let tmpfs = tree::create("tmpfs", Path::new("tmpfs"), &options, mount.flags.set.difference(MsFlags::MS_RDONLY))?;
    tree::attach(&tmpfs, point)?;
    let top = Rootfs::from(tmpfs.try_clone()?);

    for view in cgroup.views() {
        mount.attach_clone(&tree::clone_path(&view.source, false)?, &top.create(&view.name, true)?)?;
        view.links.iter().try_for_each(|link| create_symlink(&tmpfs, link, &view.name))?;
    }

    tree::change_flags(&tmpfs, mount.flags)?;
    mount.finish(&tmpfs)
}
