//! Tests that the files of `make dist` install a working Orca.

mod guest;
mod managers;
mod power_cuts;
mod reboot;
mod scopes;

use std::path::Path;
use std::process::Command;

use crate::support::orca_binary;

/// Installs the Debian package on an overlay of the host's system directories, in a private mount namespace.
const INSTALL: &str = r#"
    set -eux
    sha256sum --check SHA256SUMS
    tar -xzf orca-*.tar.gz
    orca-*/bin/orca --version
    orca-*/bin/orca-runtime --version | grep '^spec: '
    grep -q '^ExecStart=/usr/local/bin/orca daemon' orca-*/lib/systemd/system/orca.service
    # The tests may run on a debug build.
    lintian --allow-root --fail-on error,warning --suppress-tags unstripped-binary-or-object orca-engine_*.deb >&2

    mkdir layers && mount -t tmpfs tmpfs layers
    for dir in etc usr var; do
        mkdir layers/$dir layers/$dir.work
        mount -t overlay overlay -o lowerdir=/$dir,upperdir=$PWD/layers/$dir,workdir=$PWD/layers/$dir.work /$dir
    done
    # Hide the host's systemd from the maintainer scripts, and the dpkg settings that skip man pages.
    mount -t tmpfs tmpfs /run
    rm -rf /etc/dpkg/dpkg.cfg.d /etc/orca
    # Indexing the man pages would take most of the time.
    rm -f /var/lib/man-db/auto-update
    export PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    rm -f /usr/local/bin/docker* /usr/bin/docker* /usr/sbin/docker*
    rm -rf /etc/init.d/docker /etc/systemd/system/docker.* /usr/lib/systemd/system/docker.*

    dpkg --install orca-engine_*.deb
    /usr/bin/orca --version
    /usr/bin/orca-runtime --version | grep '^spec: '
    grep -q '^ExecStart=/usr/bin/orca daemon' /usr/lib/systemd/system/orca.service
    grep -q ^orca: /etc/group
    test "$(readlink /usr/bin/docker)" = orca
    zcat /usr/share/man/man1/orca-run.1.gz | grep -q publish
    bash -c '. /usr/share/bash-completion/completions/orca && complete -p orca'
    systemd-analyze verify --man=no --recursive-errors=no orca.service

    # An upgrade does not enable a service that was disabled.
    rm /etc/systemd/system/multi-user.target.wants/orca.service
    dpkg --install orca-engine_*.deb
    test ! -L /etc/systemd/system/multi-user.target.wants/orca.service

    # Orca stands in for docker.service, unless it would inherit Docker's drop-ins.
    printf '[Unit]\nRequires=docker.service\n[Service]\nExecStart=/bin/true\n' >/etc/systemd/system/shop.service
    systemd-analyze verify --man=no --generators shop.service
    install -D /dev/null /etc/systemd/system/docker.service.d/override.conf
    /usr/lib/systemd/system-generators/orca-docker-generator . . .
    test ! -L docker.service

    mkdir -p /var/lib/orca && touch /var/lib/orca/data
    for dir in netns userns secrets; do mkdir -p /run/orca/$dir && mount -t tmpfs tmpfs /run/orca/$dir; done
    dpkg --purge orca-engine
    rmdir /run/orca/netns /run/orca/userns /run/orca/secrets
    test ! -e /usr/bin/orca
    test -e /var/lib/orca/data
    test ! -L /usr/bin/docker

    # A masked unit does not fail the installation, and stays masked.
    ln -s /dev/null /etc/systemd/system/orca.service
    dpkg --install orca-engine_*.deb
    dpkg --purge orca-engine
    rm /etc/systemd/system/orca.service

    # Install the tarball's binary as a service, with a systemctl that does nothing.
    groupdel orca
    mkdir -p /run/systemd/system /etc/systemd/system
    ln -sf /bin/true /usr/local/bin/systemctl
    orca-*/bin/orca daemon --run-dir /run/orca install
    grep -q '"exec-root": "/run/orca"' /etc/orca/daemon.json
    grep -q ^orca: /etc/group
    docker system dial-stdio --help
    link_socket=$(sed -n 's/\$\$/\\$/; s/^ExecStartPre=-//p' /etc/systemd/system/orca.service)
    sh -c "$link_socket"
    test "$(readlink /run/docker.sock)" = /run/orca/orca.sock

    # Another program's socket is replaced only after it has been closed.
    rm /run/docker.sock
    python3 -c 'import os, socket, sys
s = socket.socket(socket.AF_UNIX); s.bind(sys.argv[1]); os.system(sys.argv[2])' \
        /run/docker.sock "$link_socket"
    test ! -L /run/docker.sock
    sh -c "$link_socket"
    test -L /run/docker.sock

    # A Docker that is installed later gets its command and its socket path back.
    rm /run/docker.sock
    ln -s /bin/echo /usr/bin/docker
    ln -s /bin/true /usr/bin/dockerd
    sh -c "$link_socket"
    test ! -L /run/docker.sock
    test "$(docker real)" = real
"#;

#[test]
fn tarball_and_debian_package_install() {
    let dir = tempfile::tempdir().unwrap();
    let mut dist = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/packaging/dist"));
    dist.arg(orca_binary()).arg(dir.path()).env("DIST_COMPRESSION", "1");
    let mut install = Command::new("unshare");
    install
        .args(["--mount", "--net", "--pid", "--fork", "--mount-proc", "--propagation", "private", "sh", "-c", INSTALL])
        .current_dir(dir.path());
    for mut command in [dist, install] {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}
