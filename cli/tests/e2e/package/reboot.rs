//! Tests that a host with the Debian package survives a reboot and a power cut.

use testkit::Guest;

use super::guest::guest_with_orca;

/// Starts the workloads. Each creates a file once it handles signals, on a tmpfs that every boot empties.
const START: &str = r#"
    idle='while :; do sleep 1000 & wait; done'
    orca run -d --restart unless-stopped --stop-signal USR1 --stop-timeout 60 -v /root:/out \
        -v /dev/shm:/ready busybox sh -c "
        trap 'echo USR1 >>/out/signals; exit' USR1
        trap 'echo TERM >>/out/signals; exit' TERM
        touch /ready/app; $idle"
    orca service create --detach --name web --restart-condition on-failure --mount type=bind,src=/dev/shm,dst=/ready \
        busybox sh -c "trap 'exit 0' TERM; touch /ready/web; $idle"

    mkdir /dev/shm/disk
    orca run -d --init --name late --restart on-failure:1 --mount type=bind,src=/dev/shm/disk,dst=/disk \
        busybox sh -c "touch /disk/late; $idle"
"#;

fn wait_for_workloads(guest: &Guest) {
    for file in ["app", "web", "disk/late"] {
        guest.wait_for(&format!("test -e /dev/shm/{file}"));
    }
    guest.wait_for("orca service ls --format '{{.Replicas}}' | grep -x 1/1");
}

/// Boots the guest, and provides the disk of `late` only after more failed starts than its restart policy allows.
fn boot_with_late_disk(guest: &mut Guest) {
    guest.power_on();
    guest.wait_for("test $(orca inspect -f '{{.RestartCount}}' late) -gt 1");
    guest.wait_for("orca why late | grep 'being retried.*/dev/shm/disk'");
    guest.run("mkdir /dev/shm/disk");
}

#[test]
fn workloads_survive_reboot_and_power_cut() {
    let mut guest = guest_with_orca();
    guest.run(START);
    wait_for_workloads(&guest);

    guest.shut_down();
    boot_with_late_disk(&mut guest);
    wait_for_workloads(&guest);
    assert_eq!(guest.run("cat signals"), "USR1\n");

    // Syncing another file commits the journal, and with it the names of the volume's files, but not their data.
    guest.run("orca run -d -v data:/var/data busybox sleep 1000; echo >other; sync other");
    guest.cut_power();
    boot_with_late_disk(&mut guest);
    wait_for_workloads(&guest);
    assert_eq!(guest.run("orca run --rm -v data:/var/data busybox cat /var/data/seed"), "from-the-image\n");

    dependent_unit_waits_for_late_data_disk(&guest);
}

fn dependent_unit_waits_for_late_data_disk(guest: &Guest) {
    guest.run(
        "systemctl stop orca
        echo '/var/lib/orca /var/lib/orca none bind,nofail' >>/etc/fstab
        systemd-run --no-block -p Requires=orca.service -p After=orca.service touch /dev/shm/dependent",
    );
    guest.wait_for("systemctl show --property StatusText orca | grep 'waiting for a disk'");

    guest.run("test ! -e /dev/shm/dependent; mount /var/lib/orca");
    guest.wait_for("test -e /dev/shm/dependent");
}
