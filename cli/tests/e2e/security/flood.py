"""Floods listeners for listeners.rs, from the network namespace of a test host.

Usage: flood.py HOST KIND:PORT...   Prints one line per flood, then holds the connections until standard input closes.
"""
import base64, resource, select, socket, ssl, sys

HOST = sys.argv[1]
# Exceeds the per-source connection limit of every stage.
COUNT = 700
PREFACE = b'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n' + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
context.set_alpn_protocols(['h2'])


def connect(port, data=b''):
    stream = socket.create_connection((HOST, port), 60)
    stream.sendall(data)
    return stream


def anonymous(port):
    stream = context.wrap_socket(connect(port))
    stream.sendall(PREFACE)
    return stream


def client_hello():
    sent = ssl.MemoryBIO()
    try:
        context.wrap_bio(ssl.MemoryBIO(), sent).do_handshake()
    except ssl.SSLWantReadError:
        return sent.read()


def guess(port, number):
    password = base64.b64encode(b'ana:%d' % number)
    return connect(port, b'GET /v2/ HTTP/1.1\r\nHost: x\r\nAuthorization: Basic %s\r\n\r\n' % password)


def is_closed(stream):
    poll = select.poll()
    poll.register(stream, select.POLLRDHUP)
    return bool(poll.poll(60_000))


def frames(port):
    """Sends frames that HTTP/2 says to ignore, so only the byte limit can end the connection."""
    stream = anonymous(port)
    try:
        for _ in range(16_384):
            stream.sendall(bytes([0, 16, 0, 0xee, 0, 0, 0, 0, 0]) + bytes(4096))
    except (ConnectionError, ssl.SSLError):
        return 'cut off'
    return 'sent 64 MiB'


KINDS = {
    'silent': lambda port, _: connect(port),
    'partial-hello': lambda port, _: connect(port, client_hello()[:40]),
    'hello': lambda port, _: connect(port, client_hello()),
    'anonymous': lambda port, _: anonymous(port),
    'partial-header': lambda port, _: connect(port, b'GET / HTTP/1.1\r\nHost: '),
    'guess': guess,
}
held = []
for flood in sys.argv[2:]:
    kind, port = flood.split(':')
    if kind == 'frames':
        print(flood, frames(int(port)), flush=True)
        continue
    streams = [KINDS[kind](int(port), number) for number in range(COUNT)]
    held += streams
    # The server responds to the first password guesses, and the rest queue for bcrypt.
    print(flood, 'sent' if kind == 'guess' else 'oldest closed' if is_closed(streams[0]) else 'all open', flush=True)
sys.stdin.read()
