"""The partitions of keys, as "Frames" in the Wire module specifies them.

A wrong partition only costs time, since every node relays requests.
"""

from collections.abc import Callable
from struct import Struct

PARTITIONS = 1024
# XXH3 has further algorithms for longer inputs. They would cost more time than routing saves.
MAX_HASHED = 128

_MASK = (1 << 64) - 1
_SECRET = bytes.fromhex(
    "b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221"
    "b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8"
    "a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364")
_WORDS: tuple[int, ...] = Struct("<16Q").unpack(_SECRET)
_pair = Struct("<QQ").unpack_from
_integer = int.from_bytes


def partitioner(seed: int) -> Callable[[bytes], int]:
    """Returns a function for the top ten bits of XXH3, or -1 if the input is too long.

    The last step of the hash changes only lower bits, and is left out. The seed is less than 256.
    """
    tiny_mask = ((_WORDS[0] ^ _WORDS[0] >> 32) & 0xFFFFFFFF) + seed
    small_mask = ((_WORDS[1] ^ _WORDS[2]) - (seed ^ seed << 56)) & _MASK
    low_mask, high_mask = ((_WORDS[3] ^ _WORDS[4]) + seed) & _MASK, ((_WORDS[5] ^ _WORDS[6]) - seed) & _MASK
    masks = [(word - seed if index % 2 else word + seed) & _MASK for index, word in enumerate(_WORDS)]

    def partition(data: bytes) -> int:
        count = len(data)
        if count > MAX_HASHED:
            return -1
        if count > 16:
            total = count * 0x9E3779B185EBCA87
            for index in range((count + 31) // 32):
                (first, second), (third, fourth) = _pair(data, 16 * index), _pair(data, count - 16 * index - 16)
                front = (first ^ masks[4 * index]) * (second ^ masks[4 * index + 1])
                back = (third ^ masks[4 * index + 2]) * (fourth ^ masks[4 * index + 3])
                total += (front ^ front >> 64) + (back ^ back >> 64)
        elif count > 8:
            low, high = _integer(data[:8], "little") ^ low_mask, _integer(data[-8:], "little") ^ high_mask
            product = low * high
            total = count + _integer(low.to_bytes(8, "little"), "big") + high + (product ^ product >> 64)
        elif count > 3:
            word = _integer(data[-4:] + data[:4], "little") ^ small_mask
            word = (word ^ word << 49 ^ word >> 15 ^ word << 24 ^ word >> 40) * 0x9FB21C651E98DF25 & _MASK
            return (word ^ (word >> 35) + count) * 0x9FB21C651E98DF25 >> 54 & 1023
        else:
            word = (data[0] << 16 | data[count >> 1] << 24 | data[-1] | count << 8) ^ tiny_mask
            word = (word ^ word >> 33) * 0xC2B2AE3D27D4EB4F & _MASK
            return (word ^ word >> 29) * 0x165667B19E3779F9 >> 54 & 1023
        total &= _MASK
        return (total ^ total >> 37) * 0x165667919E3779F9 >> 54 & 1023

    return partition
