"""The server and the client behind `serve`, `ask` and `try` in network.sh."""

import select
import socket
import sys


def serve(name, port, ready, *groups):
    listener = socket.create_server(("", int(port)), family=socket.AF_INET6, dualstack_ipv6=True)
    datagrams = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    datagrams.bind(("", int(port)))
    for group in groups:
        datagrams.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(group) + bytes(4))
    open(ready, "w").close()

    def answer(client):
        return f"{name} saw {client[0].removeprefix('::ffff:')}".encode()

    while True:
        if select.select([listener, datagrams], [], [])[0][0] is listener:
            connection, client = listener.accept()
            with connection:
                connection.send(answer(client))
        else:
            client = datagrams.recvfrom(100)[1]
            datagrams.sendto(answer(client), client)


def ask(timeout, address, port="80", protocol="tcp"):
    family, *_, server = socket.getaddrinfo(address, port, flags=socket.AI_NUMERICHOST)[0]
    client = socket.socket(family, socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM)
    client.settimeout(float(timeout))
    try:
        if protocol == "udp":
            # The socket stays unconnected, because the answer to a broadcast comes from another address.
            client.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            client.sendto(b"?", server)
        else:
            client.connect(server)
        print(client.recv(100).decode() or "no answer")
    except OSError:
        print("no answer")


{"serve": serve, "ask": ask}[sys.argv[1]](*sys.argv[2:])
