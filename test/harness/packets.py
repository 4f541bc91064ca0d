# SPDX-License-Identifier: Apache-2.0
"""Builds the IPv4 packets that tests forge."""
import socket
import struct

TCP_FLAGS = "FSRPAU"


def checksum(data):
    """Returns the Internet checksum (RFC 1071) of an even number of bytes."""
    return struct.pack(">H", -int.from_bytes(data, "big") % 0xFFFF)


def ipv4(source, target, protocol, payload, fragment=0):
    """`fragment` is the field with the flags and the offset."""
    front = struct.pack(">BBHHHBB", 0x45, 0, 20 + len(payload), 1, fragment, 64, protocol)
    addresses = socket.inet_aton(source) + socket.inet_aton(target)
    return front + checksum(front + addresses) + addresses + payload


def tcp(source, target, flags, seq, ack=0, payload=b"", options=b"", urgent=0):
    """`source` and `target` are pairs of an address and a port. `flags` has letters of TCP_FLAGS."""
    bits = sum(1 << TCP_FLAGS.index(flag) for flag in flags)
    front = struct.pack(">HHIIBBH", source[1], target[1], seq % 2**32, ack % 2**32, (20 + len(options)) << 2, bits, 8192)
    rest = struct.pack(">H", urgent) + options + payload
    pseudo_header = socket.inet_aton(source[0]) + socket.inet_aton(target[0]) + struct.pack(">HH", 6, 18 + len(rest))
    return ipv4(source[0], target[0], socket.IPPROTO_TCP, front + checksum(pseudo_header + front + rest) + rest)


def icmp(source, target, kind, code, rest):
    """`rest` is the part of the message after the checksum."""
    front = bytes([kind, code])
    return ipv4(source, target, socket.IPPROTO_ICMP, front + checksum(front + rest) + rest)


def fragments(packet, size):
    """Cuts a packet into fragments whose payloads have `size` bytes, which is a multiple of 8."""
    source, target, payload = socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20]), packet[20:]
    more_fragments = 0x2000
    return [ipv4(source, target, packet[9], payload[at:at + size], at // 8 | more_fragments * (at + size < len(payload)))
            for at in range(0, len(payload), size)]
