"""Builds the release artifacts reproducibly: the output depends only on the commit and the toolchain.

/usr/bin/python3 deploy/build/release all DIRECTORY      everything that this machine can build
/usr/bin/python3 deploy/build/release native DIRECTORY   one Debian package; `amd64` or `arm64` names another processor
"""

import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import materials
import packages
from program import CPUS, NATIVE, Program, run


@contextmanager
def attempt(what: str, missing: list[str]) -> Iterator[None]:
    """Records a failure instead of raising it, so that the remaining artifacts are still built."""
    print(f"building {what}", flush=True)
    try:
        yield
    except (OSError, subprocess.CalledProcessError) as error:
        missing.append(f"NOT BUILT: {what}: {error}")


def build_all(native: Program, files: packages.Files, out: Path) -> list[str]:
    """Returns what could not be built."""
    missing: list[str] = []
    programs = [native]
    for arch in CPUS.keys() - {NATIVE}:
        with attempt(f"the {arch} binary, package and archive", missing):
            programs.append(Program.build(arch))
    for program in programs:
        packages.archive(program, files, out)
        with attempt(f"the Debian package for {program.arch}", missing):
            packages.deb(program, files, out)
    with attempt("the container image", missing):
        packages.image(native, files, out)
    with attempt("the toolchain manifest", missing):
        (out / "TOOLCHAIN.txt").write_text(materials.toolchain())
    (out / "LICENSES.txt").write_bytes(files[packages.LICENSES])
    (out / f"quorate-{materials.version()}.cdx.json").write_text(materials.bill(), encoding="utf-8")
    sums = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in sorted(out.iterdir())]
    (out / "SHA256SUMS").write_text("".join(sums))
    return missing


def main(what: str, out: Path) -> None:
    os.umask(0o022)
    # `git archive` sets every file's modification time to the commit time.
    is_clone = Path(".git").exists()
    time = run("git", "log", "-1", "--no-show-signature", "--format=%ct") if is_clone else int(Path("Cargo.toml").stat().st_mtime)
    os.environ.update(SOURCE_DATE_EPOCH=str(time), LC_ALL="C.UTF-8", TZ="UTC")
    shutil.rmtree(out, ignore_errors=True)
    out.mkdir(parents=True)
    native = Program.build(NATIVE)
    files, missing = packages.common_files(native), []
    if what == "all":
        missing = build_all(native, files, out)
    else:
        packages.deb(native if what in ("native", NATIVE) else Program.build(what), files, out)
    for file in sorted(out.iterdir()):
        print(f"{file.stat().st_size:>12,} {file}")
    if is_clone and run("git", "status", "--porcelain"):
        print("The working tree has uncommitted changes, so these files may not match a release.")
    if missing:
        print(*missing, sep="\n", file=sys.stderr)
        # Fail in CI so that an incomplete release is never published.
        sys.exit(1 if os.environ.get("CI") else 0)


try:
    main(sys.argv[1], Path(sys.argv[2]))
except (OSError, subprocess.CalledProcessError) as error:
    sys.exit(f"cannot build {sys.argv[2]}: {error}")
