# The guest's side of the campaign. An object is named KIND-NUMBER. The functions create_KIND and remove_KIND get its
# name and its number. Their last command is the one whose success counts as the acknowledgement.

# Prepares the guest. $registry is the address of the registry.
set_up() {
  # Each boot starts with an empty journal.
  echo Storage=volatile >>/etc/systemd/journald.conf
  systemctl restart systemd-journald
  rm -rf /var/log/journal

  echo "{\"no-demo-image\": true, \"insecure-registries\": [\"$registry\"]}" >/etc/orca/daemon.json
  systemctl restart orca
  orca swarm init --advertise-addr "$1" --task-history-limit 1

  write_files seed 0
  printf 'FROM busybox\nCOPY file0 file1 /seed/\n' >Dockerfile
  orca build -t seed .
  sync --file-system /
}

# Enters the directory $1 on a tmpfs, and writes the files of object number $2, like `file` in workload.rs.
write_files() {
  mkdir -p "/run/campaign/$1"
  cd "/run/campaign/$1"
  for index in 0 1; do seq $(($2 + index)) 2 $(($2 + 50000)) >file$index; done
}

create_pull() { orca pull -q "$registry/$1"; }
remove_pull() { orca rmi "$registry/$1"; }

create_build() {
  write_files build "$2"
  printf 'FROM busybox\nCOPY file0 /\nRUN seq %s 2 %s >/file1\n' $(($2 + 1)) $(($2 + 50000)) >Dockerfile
  orca build -t "$1" .
}
remove_build() { orca rmi "$1"; }

create_container() { orca create --name "$1" --network none busybox echo "$1"; }
remove_container() { orca rm -f "$1"; }

create_volume() { orca volume create "$1"; }
remove_volume() { orca volume rm "$1"; }

create_populate() {
  orca rm -f "with-$1"
  orca create --name "with-$1" --network none -v "$1:/seed" seed true
}
remove_populate() {
  orca rm -f "with-$1"
  orca volume rm "$1"
}

create_import() {
  write_files import "$2"
  tar -c file0 file1 | orca volume import "$1" -
}
remove_import() { orca volume rm "$1"; }

# Enters the directory $1, and writes a service that publishes port $2 and has the extra key $3. Its page has $RELEASE
# from its environment, its secret and its config. $4 is the source of the last two.
write_compose_file() {
  mkdir -p "$1"
  cd "$1"
  cat >compose.yml <<END
services:
  web:
    image: busybox
    command:
      - sh
      - -c
      - echo \$\$RELEASE \$\$(cat /run/secrets/token) \$\$(cat /setting) >/tmp/index.html; exec httpd -f -h /tmp
    environment: {RELEASE: $RELEASE}
    secrets: [token]
    configs: [setting]
    stop_signal: SIGKILL
    ports: ["$2:80"]
    $3
secrets: {token: {$4}}
configs: {setting: {$4}}
END
}

create_up() {
  export RELEASE="$1"
  write_compose_file project 8081 'restart: always' 'environment: RELEASE'
  orca up -d
}

create_stack() {
  RELEASE=$1
  write_compose_file shop 8082 'deploy: {update_config: {monitor: 0s}, restart_policy: {delay: 100ms}}' 'file: ./release'
  echo "$1" >release
  orca stack deploy --resolve-image never -c compose.yml shop
}

# Prints what is wrong with the daemon since the boot.
daemon_problems() {
  systemctl show --property=ActiveState,NRestarts orca | sed '/^ActiveState=active$/d; /^NRestarts=0$/d'
  journalctl --quiet --unit orca --priority err
  journalctl --quiet --unit orca | sed -En '/damaged|corrupt|panicked/Ip'
}

list_objects() {
  orca images --format '{{.Repository}}'
  orca ps -a --format '{{.Names}}'
  orca volume ls -q
}

# Prints the name of each given image or volume, and the checksum of its files as one container reads them.
checksums() {
  mounts=
  for name; do
    case $name in
      pull-*) source=type=image,src=$registry/$name ;;
      build-*) source=type=image,src=$name ;;
      *) source=type=volume,src=$name,volume-nocopy=true ;;
    esac
    mounts="$mounts --mount $source,dst=/check/$name"
  done

  orca run --name checker --network none $mounts busybox \
    sh -c 'for name; do echo $name $(cat /check/$name/file? | sha256sum); done' sh "$@"
  # Unlike --rm, this is acknowledged, so the container cannot return and hold on to its mounts.
  orca rm checker >/dev/null
}

# Prunes the caches, and prints the KiB that objects use and the KiB of the whole data directory.
disk_use() {
  orca builder prune -f >/dev/null
  orca image prune -f >/dev/null
  cd /var/lib/orca
  du -cksx image volumes containers | tail -n 1 | cut -f 1
  du -ksx . | cut -f 1
}
