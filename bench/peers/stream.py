"""Somebody else on the network: one stream of TCP with CUBIC, as fast as it goes, until it is ended.

With an address it sends there. Without, it listens, and prints each second the bytes a second so far.
For a network namespace: it listens on all addresses.
"""

import socket
import sys
import time

PORT = 5_201
PIECE_BYTES = 1 << 20


def send(address: str) -> None:
    with socket.socket() as stream:
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"cubic")
        stream.connect((address, PORT))
        while True:
            stream.sendall(bytes(PIECE_BYTES))


def receive() -> None:
    with socket.create_server(("", PORT)) as listener:
        print("listening", flush=True)
        stream, _ = listener.accept()
    begun, told, total = time.monotonic(), 0, 0
    while piece := stream.recv(PIECE_BYTES):
        total += len(piece)
        if (seconds := time.monotonic() - begun) >= told + 1:
            told = seconds
            print(total / seconds, flush=True)


if __name__ == "__main__":
    if len(sys.argv) > 1:
        send(sys.argv[1])
    else:
        receive()
