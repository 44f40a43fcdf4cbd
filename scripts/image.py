#!/usr/bin/env python3
"""Builds the container image as an OCI archive, without a container engine: scripts/image.py BINARY ARCHIVE

The files are those of deploy/container/rootfs.sh, and the settings those of the last stage of the Containerfile. The same
binary and libraries give the same archive. `docker load` reads it too.
"""

import gzip
import hashlib
import io
import json
import platform
import re
import shlex
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
MEDIA_TYPE = "application/vnd.oci.image"


def settings() -> dict[str, Any]:
    """The image configuration that the last stage of the Containerfile describes."""
    text = (ROOT / "deploy/container/Containerfile").read_text().replace("\\\n", " ")
    config: dict[str, Any] = {}
    for line in text.rsplit("\nFROM ", 1)[1].splitlines()[1:]:
        instruction, _, rest = line.partition(" ")
        if instruction == "LABEL":
            config["Labels"] = dict(label.split("=", 1) for label in shlex.split(rest))
        elif instruction == "ENV":
            config.setdefault("Env", []).extend(shlex.split(rest))
        elif instruction == "USER":
            config["User"] = rest
        elif instruction == "EXPOSE":
            config["ExposedPorts"] = {port: {} for port in rest.split()}
        elif instruction == "ENTRYPOINT":
            config["Entrypoint"] = json.loads(rest)
        elif instruction not in ("", "#", "COPY"):
            sys.exit(f"image: the Containerfile has the instruction {instruction}, which {__file__} does not support")
    return config


def version() -> str:
    chart = (ROOT / "deploy/chart/memring/Chart.yaml").read_text()
    return str(re.findall(r"^appVersion: (.+)$", chart, re.MULTILINE)[0])


def normalized(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = entry.mtime = 0
    entry.uname = entry.gname = ""
    return entry


def layer(binary: Path) -> bytes:
    packed = io.BytesIO()
    with tempfile.TemporaryDirectory() as root, tarfile.open(fileobj=packed, mode="w") as archive:
        # The image's user must be able to read the files, whatever the builder's umask is.
        subprocess.run([ROOT / "deploy/container/rootfs.sh", binary, root], check=True, umask=0o022)
        for path in sorted(Path(root).iterdir()):
            archive.add(path, path.name, filter=normalized)
    return packed.getvalue()


def digest(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


def blob_path(content: bytes) -> str:
    return "blobs/" + digest(content).replace(":", "/")


def descriptor(kind: str, content: bytes) -> dict[str, Any]:
    return {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": digest(content), "size": len(content)}


def encoded(document: object) -> bytes:
    return json.dumps(document).encode()


def archive_files(binary: Path, tag: str) -> dict[str, bytes]:
    files = layer(binary)
    compressed = gzip.compress(files, compresslevel=6, mtime=0)
    config = encoded(
        {
            "architecture": ARCHITECTURES.get(platform.machine(), platform.machine()),
            "os": "linux",
            "config": settings(),
            "rootfs": {"type": "layers", "diff_ids": [digest(files)]},
        }
    )
    manifest = encoded(
        {
            "schemaVersion": 2,
            "mediaType": f"{MEDIA_TYPE}.manifest.v1+json",
            "config": descriptor("config.v1+json", config),
            "layers": [descriptor("layer.v1.tar+gzip", compressed)],
        }
    )
    name = f"memring/memring:{tag}"
    # containerd keeps the name as it is, and the kubelet asks for it with the default registry in front.
    names = {"io.containerd.image.name": f"docker.io/{name}", "org.opencontainers.image.ref.name": tag}
    index = {"schemaVersion": 2, "manifests": [descriptor("manifest.v1+json", manifest) | {"annotations": names}]}
    for_docker = [{"Config": blob_path(config), "RepoTags": [name], "Layers": [blob_path(compressed)]}]
    return {
        "oci-layout": encoded({"imageLayoutVersion": "1.0.0"}),
        "index.json": encoded(index),
        "manifest.json": encoded(for_docker),
        **{blob_path(blob): blob for blob in (compressed, config, manifest)},
    }


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    binary, output = Path(sys.argv[1]), Path(sys.argv[2])
    if not binary.is_file():
        sys.exit(f"image: {binary} is not a file")
    files = archive_files(binary, version())
    output.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(output, "w") as archive:
        for folder in ("blobs", "blobs/sha256"):
            entry = tarfile.TarInfo(folder)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o755
            archive.addfile(entry)
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    print(f"{output}: memring/memring:{version()}, {output.stat().st_size / 1e6:.1f} MB")


if __name__ == "__main__":
    main()
