# A mount that is removed from the file stays in place of an anonymous volume, until `-V` renews it.
# Source: docker/compose#6570.
. "$COMPAT_DIR/compose.sh"
edit_image data 'mkdir data; touch data/image' -c 'VOLUME /data'
mkdir host; touch host/file
services <<<'  a: {<<: *idle, image: data, volumes: [/own]}'
services named.yaml <<'X'
  a: {<<: *idle, image: data, volumes: ["named:/data", "./host:/own", "named:/gone"]}
volumes: {named: {}}
X
show() { new_containers; docker exec app-a-1 sh -c "echo /data/* /own/* /gone/*; touch /data/$1"; }
compose up -d; show anonymous
compose -f named.yaml up -d; show named
compose up -d; show inherited
compose up -d; show unchanged
compose up -d -V; show renewed
