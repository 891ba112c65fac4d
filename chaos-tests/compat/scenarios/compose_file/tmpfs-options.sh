# A tmpfs accepts a size in percent and the generic options of mount(8).
# Source: moby, vendor/github.com/moby/sys/mount/flags_unix.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, tmpfs: ["/a:defaults,size=10%,rprivate", "/b:exec,sync,uid=7,mode=0750,size=1M"]'
up
inside 'stat -c "%n %u %a" /a /b; grep " /b " /proc/mounts | grep -o -e noexec -e "size=[0-9a-z]*"; grep " /a " /proc/mounts | grep -o noexec'
