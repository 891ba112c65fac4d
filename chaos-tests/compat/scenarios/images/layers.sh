# Layers of every tar writer are unpacked, and damaged layers are refused.
# Source: Go's archive/tar/reader_test.go, moby's pkg/archive, containers/storage#1847, umoci#436.
mkdir t
truncate -s 1M t/sparse
echo x >>t/sparse
PYTHONPATH=$COMPAT_DIR/scenarios/images python3 -B - <<'PY'
from archives import *

GNU = tarfile.GNU_FORMAT
headers = [
    tarfile.TarInfo.create_pax_global_header({"comment": "commit", "uid": "9"}),
    patch(entry("t/v7", b"1"), {156: b"\0", 257: bytes(8)}),
    patch(entry("t/caf\udce9", form=GNU), {}, signed=True),
    patch(entry("go-1.7", form=GNU), {345: b"t"}),
    directory("t/with-size", size=4096),
    entry("t/base-256", uid=3000000, mtime=-5, form=GNU),
    entry("t/far-future", mtime=2**40),
    entry("t/empty-records", uid=3, pax_headers={"uid": "", "path": ""}),
    run("tar", "cS", "--format=pax", "--mtime=@5", "--mode=644", "t/sparse"),
    b"garbage",
]
show_layers("headers", [b"".join(headers)])

entries = [
    entry("."),
    entry("/t/absolute") + entry("./t//dot") + entry("t/x/../inner") + entry("../t/outer") + entry("t/no/parents"),
    entry("t/target", b"3") + link("t/link", "/t/target", mode=0o700, uid=5),
    directory(".wh..wh.plnk") + entry(".wh..wh.plnk/1.2", b"4") + link("t/aufs", ".wh..wh.plnk/1.2"),
    directory("t/buildah", pax_headers=xattrs({"user.overlay.impure": "y", "user.overlay.origin": ""})),
    entry("t/symlink", type=tarfile.SYMTYPE, linkname="target", pax_headers=xattrs({"user.a": "b"})),
    entry("dev/loop0", type=tarfile.BLKTYPE, devmajor=7),
    entry("t/hidden", type=tarfile.CHRTYPE),
    entry("t/unpadded", b"5")[:513],
]
lower = entry("t/hidden") + END
show_layers("entries", [lower, b"", END, b"".join(entries)])

encoders = {
    "members": lambda tar: run("gzip", data=tar[:100]) + run("gzip", data=tar[100:]),
    "skippable": lambda tar: b"\x50\x2a\x4d\x18\0\0\0\0" + run("zstd", data=tar),
    "xz": lambda tar: run("xz", data=tar),
    "bzip2": lambda tar: run("bzip2", data=tar),
}
layers = [entry("t/" + name) + END for name in encoders]
show_layers("compressed", layers, [encode(layer) for encode, layer in zip(encoders.values(), layers)])

file = entry("t/file", b"data")
show_layers("cut-in-content", [file[:514]])
show_layers("cut-in-header", [file + file[:100]])
show_layers("zeroed-header", [file + bytes(512) + file + END])
show_layers("link-to-lower-layer", [lower, link("t/link", "t/hidden") + END])
PY
