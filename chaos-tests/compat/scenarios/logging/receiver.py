"""usage: receiver.py fluentd|gelf tcp|tls|udp|unix PORT|PATH

A log server that prints each message as one line, including how it was encoded. It creates the file `listening` once
it is ready. Times, which vary, are replaced by their encoding. TLS uses the files `cert.pem` and `key.pem`.
"""
import base64, gzip, re, socket, ssl, sys, threading, zlib

protocol, transport, address = sys.argv[1:]
output = threading.Lock()


def show(text):
    with output:
        print(re.sub(r"x{20,}", lambda run: f"<{len(run[0])} x>", text), flush=True)


def unpack(stream):
    """Reads one MessagePack value. Accepts only the shortest encoding of a length, as Docker writes it."""
    number = lambda size: int.from_bytes(stream.read(size), "big")
    code = stream.read(1)[0]
    if code >> 4 == 0x9:
        return [unpack(stream) for _ in range(code & 15)]
    if code >> 4 == 0x8 or code == 0xDE:
        count = number(2) if code == 0xDE else code & 15
        assert (code == 0xDE) == (count > 15)
        return dict(sorted((unpack(stream), unpack(stream)) for _ in range(count)))
    if code >> 5 == 0b101 or code in (0xD9, 0xDA):
        length = code & 31 if code < 0xD9 else number(code - 0xD8)
        assert length >= {0xD9: 32, 0xDA: 256}.get(code, 0)
        return stream.read(length).decode(errors="backslashreplace")
    stream.read({0xD2: 4, 0xD7: 9}[code])
    return {0xD2: "int32", 0xD7: "fixext8"}[code]


def serve_fluentd(connection):
    if transport == "tls":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("cert.pem", "key.pem")
        connection = context.wrap_socket(connection, server_side=True)
    stream = connection.makefile("rb")
    while stream.peek(1):
        tag, time, record, option = unpack(stream)
        if "chunk" in option:
            chunk = option["chunk"].encode()
            connection.sendall(b"\x81\xa3ack" + bytes([0xA0 + len(chunk)]) + chunk)
            option["chunk"] = f"{len(base64.b64decode(chunk))} bytes"
        show(f"{tag} {time} {record} {option}")


def show_gelf(framing, data):
    for name, magic, decompress in ("gzip", b"\x1f\x8b", gzip.decompress), ("zlib", b"\x78", zlib.decompress):
        if data.startswith(magic):
            framing, data = f"{framing} {name}", decompress(data)
    text = re.sub(r'"timestamp":\d{10}(\.\d{0,2}[1-9])?,', '"timestamp":TIME,', data.decode())
    text = re.sub(r'"_created":"[-\d]{10}T[:\d]{8}(\.\d*[1-9])?Z"', '"_created":TIME', text)
    show(f"{framing} {text}")


def serve_gelf(connection):
    pending = b""
    while data := connection.recv(65536):
        *messages, pending = (pending + data).split(b"\0")
        for message in messages:
            show_gelf("null-terminated", message)


def serve_datagrams(server):
    chunks = {}
    while data := server.recv(65536):
        if not data.startswith(b"\x1e\x0f"):
            show_gelf("datagram", data)
            continue
        parts = chunks.setdefault(data[2:10], {})
        parts[data[10]] = data
        if len(parts) == data[11]:
            show_gelf(f"{len(parts)} chunks of {len(parts[0])}", b"".join(parts[n][12:] for n in range(len(parts))))


server = socket.socket(
    socket.AF_UNIX if transport == "unix" else socket.AF_INET,
    socket.SOCK_DGRAM if transport == "udp" else socket.SOCK_STREAM,
)
server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
server.bind(address if transport == "unix" else ("0.0.0.0", int(address)))
if transport != "udp":
    server.listen()
open("listening", "w").close()
if transport == "udp":
    serve_datagrams(server)
while True:
    serve = serve_fluentd if protocol == "fluentd" else serve_gelf
    threading.Thread(target=serve, args=[server.accept()[0]], daemon=True).start()
