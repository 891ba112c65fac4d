# With a tls:// address, a container starts only if the daemon trusts the server's certificate.
# Source: `connect` in fluent-logger-golang, as vendored by moby.
quiet openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=logs \
  -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
start_log_server fluentd tls 24224
run() {
  docker run --name "$1" --network none --log-driver fluentd --log-opt tag=t --log-opt "fluentd-address=tls://$2:24224" \
    "${@:3}" busybox sh -c 'echo hello $SSL_CERT_FILE'
}
fails_with certificate run untrusted 127.0.0.1
stop_daemon
SSL_CERT_FILE=$PWD/cert.pem start_daemon
fails_with certificate run wrong-name 10.98.0.1
status run plain 127.0.0.1
retry grep plain received
status run acknowledged 127.0.0.1 --log-opt fluentd-request-ack=true
received_logs 2
