# Functions for scenarios about how the daemon reaches a server: TLS, proxies and name resolution.

# Makes changes to /etc last only until the scenario ends. Restart the daemon afterwards.
private_etc() {
  local layer
  layer=$(mktemp -d -p /run)
  mkdir -m 755 "$layer/upper" "$layer/work"
  cp /etc/hosts /etc/resolv.conf "$layer/upper"
  mount -t overlay overlay -o "lowerdir=/etc,upperdir=$layer/upper,workdir=$layer/work" /etc || exit
  trap 'umount -l /etc' EXIT
}

# certificate NAME CURVE [OPTION...]: writes NAME.key and NAME.pem with `openssl req -x509`, which sets CA:TRUE.
certificate() {
  openssl ecparam -genkey -name "$2" -out "$1.key"
  openssl req -x509 -key "$1.key" -subj "/CN=$1" -out "$1.pem" "${@:3}"
}

# issue NAME CURVE ISSUER EXTENSIONS [OPTION...]: the same with `openssl x509 -req`. Without extensions, OpenSSL 3.0
# writes an X.509 v1 certificate.
issue() {
  openssl ecparam -genkey -name "$2" -out "$1.key"
  echo "$4" >extensions
  openssl req -new -key "$1.key" -subj "/CN=$1" |
    openssl x509 -req -CA "$3.pem" -CAkey "$3.key" ${4:+-extfile extensions} -out "$1.pem" "${@:5}"
}

# listen SERVER...: starts the servers of reach.py on the other machine of the LAN.
listen() {
  lan python3 "$COMPAT_DIR/reach.py" "$@" &
  retry rm listening
}

# reach LABEL HOST: pulls a missing image, and prints what the servers saw. Also prints an error that is a debug dump.
reach() {
  : >seen
  docker pull "$2/missing" >error 2>&1
  cat error >&2
  echo "$1: $(sort -u seen | paste -sd, | grep . || echo 'not reached')"
  grep -E '[a-z]\([A-Z"]| \{ |UnknownIssuer' error
}
