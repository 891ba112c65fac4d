# Both addresses of a /31 subnet are usable: one for the host and one for a container.
# Source: RFC 3021.
quiet docker network create --subnet 10.7.0.0/31 net
box one --network net
addresses one
serve one
ask host 10.7.0.1
status docker run --rm --network net busybox true
