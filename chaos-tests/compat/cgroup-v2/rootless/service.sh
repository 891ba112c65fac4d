# A user's daemon applies limits and pauses containers, and a service takes over from it.
# rebooted/service continues after the next boot.
. "$COMPAT_DIR/scenarios/systemd/functions.bash"
. "$COMPAT_DIR/scenarios/rootless/functions.bash"
start_logind
# The guest has no polkit, which would let the user do this.
quiet loginctl enable-linger tester
quiet session mkdir -p .config/orca
quiet session tee .config/orca/daemon.json <<<'{"no-demo-image": true}'

# This starts a daemon, which must leave the login session to get cgroups.
quiet session orca import - busybox <"$COMPAT_CACHE/images/busybox.tar"
quiet session orca run -d --name web --restart always -m 32m --memory-swap 32m --pids-limit 50 --cpus 0.5 \
  -p 8080:80 -v site:/site -w /site busybox \
  sh -c 'trap "echo stopped >>index.html; exit" TERM; echo started >>index.html; httpd; sleep 9000 & wait'
pid=$(session orca inspect -f '{{.State.Pid}}' web) || exit
wait_for_page
limits

quiet session orca daemon install --user
session systemctl --user is-active orca || exit
status session orca run --rm -m 16m --memory-swap 16m busybox $allocate

quiet session orca update --pids-limit 33 web
quiet session systemctl --user daemon-reload
limits

cgroup=$(sed 's|^0::|/sys/fs/cgroup|' "/proc/$pid/cgroup")
grep -o 'user@[0-9]*.service' <<<"$cgroup"
session systemctl --user show -p Before "$(grep -o '[^/]*\.scope' <<<"$cgroup")" | grep -o 'orca\.service'
for command in pause unpause; do
  quiet session orca $command web
  grep frozen "$cgroup/cgroup.events"
done

quiet session systemctl --user restart orca
[ "$(session orca inspect -f '{{.State.Pid}}' web)" = "$pid" ] && echo 'same process'

# A shutdown would do this, but the guest powers off immediately.
quiet systemctl stop user@$USER_ID
