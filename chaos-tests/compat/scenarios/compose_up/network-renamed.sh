# Renaming a network moves the containers, and leaves the old network.
# Source: docker/compose#5416.
. "$COMPAT_DIR/compose.sh"
file() { printf '  ca: {<<: *idle, networks: [%s]}\nnetworks: {%s: {}}\n' $1 $1 | services; }
networks() { echo networks: $(docker network ls -f name=app_ --format '{{.Name}}'); }
file old; compose up -d; states
file new; compose up -d; docker ps --format '{{.Networks}}'; networks
compose down; networks
