# The published port of a container on two networks works from the LAN and from both networks, also after a disconnect.
# Source: moby/moby#21741.
quiet docker network create --subnet 10.71.0.0/24 left
quiet docker network create --subnet 10.72.0.0/24 right
box server --network right -p 8080:80
quiet docker network connect left server
box client --network right
serve server
ask lan 10.98.0.1 8080
ask client 10.98.0.1 8080
quiet docker network disconnect left server
ask lan 10.98.0.1 8080
ask client 10.98.0.1 8080
