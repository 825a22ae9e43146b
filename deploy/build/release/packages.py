"""Packs the program as a Debian package, a plain archive and a container image. All share the files under /usr."""

import gzip
import hashlib
import io
import json
import os
import re
import tarfile
import time
from email.utils import formatdate
from pathlib import Path, PurePosixPath
from tempfile import TemporaryDirectory

from materials import IN_IMAGE, licenses, version
from program import CPUS, Program, run

# The content of each path. A path that ends with a slash is an empty directory.
Files = dict[str, bytes]

LICENSES = "share/doc/quorate/LICENSES.txt"
COMPLETIONS = {
    "quorate.bash": "share/bash-completion/completions/quorate",
    "_quorate": "share/zsh/vendor-completions/_quorate",
    "quorate.fish": "share/fish/vendor_completions.d/quorate.fish",
}

DEBIAN = Path("deploy/debian")
CONTROL_FILES = ("conffiles", "control", "postinst", "postrm", "prerm")

# The user in the image, as in deploy/Containerfile, and its directories.
USER = 732
WRITABLE = ("etc/quorate", "var/lib/quorate", "var/lib/quorate-backups", "tmp")


def common_files(native: Program) -> Files:
    """Returns the files under /usr except the binary, which is run to generate the man pages and completions."""
    changelog = (DEBIAN / "changelog").read_text().format(version=version(), date=formatdate(commit_time()))
    files = {
        LICENSES: licenses().encode(),
        "share/doc/quorate/changelog.Debian.gz": compressed(changelog.encode()),
        "share/doc/quorate/copyright": (DEBIAN / "copyright").read_bytes(),
        "share/lintian/overrides/quorate": (DEBIAN / "lintian-overrides").read_bytes(),
    }
    with TemporaryDirectory() as directory:
        run(native.path, "package-files", directory)
        run("deploy/build/package-docs.sh", f"{directory}/doc")
        files |= {path: Path(directory, name).read_bytes() for name, path in COMPLETIONS.items()}
        files |= {f"share/man/man1/{page.name}.gz": compressed(page.read_bytes()) for page in Path(directory).glob("*.1")}
        files |= {f"share/doc/quorate/{page.name}": page.read_bytes() for page in Path(directory, "doc").iterdir()}
    units = (file for file in Path("deploy").glob("quorate*") if file.suffix in (".service", ".timer"))
    return files | {f"lib/systemd/system/{unit.name}": unit.read_bytes() for unit in units}


def below(directory: str, program: Program, files: Files) -> Files:
    return {f"{directory}/{path}": content for path, content in (files | {"bin/quorate": program.path.read_bytes()}).items()}


def commit_time() -> int:
    return int(os.environ["SOURCE_DATE_EPOCH"])


def mode(content: bytes) -> int:
    return 0o755 if content.startswith((b"\x7fELF", b"#!")) else 0o644


def compressed(content: bytes) -> bytes:
    # The header that `gzip.compress` writes depends on the version of Python, and so does the default level.
    out = io.BytesIO()
    with gzip.GzipFile(fileobj=out, mode="wb", compresslevel=9, mtime=0) as file:
        file.write(content)
    return out.getvalue()


def tar(files: Files) -> bytes:
    directories = {f"{parent}/": b"" for path in files for parent in PurePosixPath(path).parents if parent.name}
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for path, content in sorted((files | directories).items()):
            entry = tarfile.TarInfo(path)
            entry.size, entry.mtime = len(content), commit_time()
            entry.type, entry.mode = (tarfile.DIRTYPE, 0o755) if path.endswith("/") else (tarfile.REGTYPE, mode(content))
            if path.rstrip("/") in WRITABLE:
                entry.uid, entry.gid, entry.mode = USER, USER, 0o700
            archive.addfile(entry, io.BytesIO(content))
    return out.getvalue()


def archive(program: Program, files: Files, out: Path) -> None:
    name = f"quorate-{version()}-linux-{program.arch}"
    (out / f"{name}.tar.gz").write_bytes(compressed(tar(below(name, program, files))))


def deb(program: Program, files: Files, out: Path) -> None:
    files = below("usr", program, files)
    size = sum(len(content) // 1024 + 1 for content in files.values())
    sums = "".join(f"{hashlib.md5(content).hexdigest()}  {path}\n" for path, content in sorted(files.items()))
    files["etc/needrestart/conf.d/quorate.conf"] = (DEBIAN / "needrestart.conf").read_bytes()
    files |= {f"DEBIAN/{name}": (DEBIAN / name).read_bytes() for name in CONTROL_FILES}
    control = re.sub(r"(?m)^#.*\n", "", files["DEBIAN/control"].decode())
    control = control.format(version=version(), arch=program.arch, size=size, depends=program.depends())
    with TemporaryDirectory() as directory:
        root = Path(directory, "root")
        for path, content in (files | {"DEBIAN/control": control.encode(), "DEBIAN/md5sums": sums.encode()}).items():
            (root / path).parent.mkdir(parents=True, exist_ok=True)
            (root / path).write_bytes(content)
            (root / path).chmod(mode(content))
        for file in [root, *root.rglob("*")]:
            os.utime(file, (commit_time(), commit_time()))
        run("dpkg-deb", "--root-owner-group", "-Zxz", "-z6", "--build", root, out / f"quorate_{version()}-1_{program.arch}.deb")


def image(native: Program, files: Files, out: Path) -> None:
    """Writes an archive for `docker load`. It uses no base image, because a changing base would break reproducibility."""
    # For compose.yaml, kubernetes.yaml, `kubectl cp`, and commands as root.
    tools = ["/bin/sh", "/bin/cat", "/bin/sleep", "/bin/tar", "/usr/bin/id"]
    # Use only the distribution's libraries, because the caller's environment or the loader's cache could select others.
    loader_settings = {"LD_LIBRARY_PATH": f"/lib/{CPUS[native.arch]}-linux-gnu"}
    libraries = re.findall(r"(/\S+) \(0x", run("ldd", native.path, *tools, env=loader_settings))
    notices = [f"/usr/share/doc/{name}/copyright" for name in IN_IMAGE]
    notices += [f"/usr/share/common-licenses/{name}" for name in ("GPL-2", "GPL-3", "LGPL-2.1", "MPL-2.0")]
    # Avoid the bundle in /etc, which includes any CAs added locally on the build machine.
    authorities = sorted(Path("/usr/share/ca-certificates/mozilla").iterdir())
    layer = tar(
        below("usr", native, files)
        | {path[1:]: Path(path).read_bytes() for path in tools + libraries + notices}
        | {f"{directory}/": b"" for directory in WRITABLE}
        | {
            "etc/ssl/certs/ca-certificates.crt": b"".join(file.read_bytes() for file in authorities),
            "etc/passwd": f"root:x:0:0::/:/bin/sh\nquorate:x:{USER}:{USER}::/var/lib/quorate:/bin/sh\n".encode(),
            "etc/group": f"root:x:0:\nquorate:x:{USER}:\n".encode(),
            "etc/nsswitch.conf": b"passwd: files\ngroup: files\nhosts: files dns\n",
        }
    )
    start = {"User": f"{USER}:{USER}", "Env": ["PATH=/usr/bin:/bin"], "Entrypoint": ["quorate"], "Cmd": ["node"]}
    config = {
        "architecture": native.arch,
        "os": "linux",
        "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(commit_time())),
        "config": start | {"Volumes": {"/var/lib/quorate": {}}},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [f"quorate:{version()}"], "Layers": ["layer.tar"]}]
    whole = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode(), "layer.tar": layer}
    # Leave the archive uncompressed, because Podman on Debian 12 rejected a compressed one.
    (out / f"quorate-{version()}-image-{native.arch}.tar").write_bytes(tar(whole))
