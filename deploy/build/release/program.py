"""Compiles the binary without embedding any details of the build machine."""

import json
import os
import platform
import re
import shlex
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

# Maps Debian architecture names to the names that compilers use.
CPUS = {"amd64": "x86_64", "arm64": "aarch64"}
NATIVE = "arm64" if platform.machine() == "aarch64" else "amd64"

# Environment variables that would let a developer's settings change the compiler output.
OWN_SETTINGS = re.compile(r"CARGO_(PROFILE_.*|INCREMENTAL)|ROCKSDB_.*|(TARGET_|HOST_)?(CC|CXX|CFLAGS|CXXFLAGS)(_.*)?")


def run(*words: str | Path, env: dict[str, str] | None = None) -> str:
    return subprocess.run(list(map(str, words)), env=env, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout.strip()


def target(arch: str) -> str:
    return f"{CPUS[arch]}-unknown-linux-gnu"


@cache
def metadata() -> Any:
    platforms = [f"--filter-platform={target(arch)}" for arch in CPUS]
    return json.loads(run("cargo", "metadata", "--locked", "--format-version=1", *platforms))


def neutral_paths() -> dict[str, str]:
    """Maps build directories to the paths that replace them in panic messages."""
    commit = re.findall(r"commit-hash: (\w+)", run("rustc", "-vV"))[0]
    return {
        metadata()["target_directory"]: "/target",
        # Match the path that rustc uses when the rust-src component isn't installed.
        run("rustc", "--print", "sysroot") + "/lib/rustlib/src/rust": f"/rustc/{commit}",
        **{str(Path(crate["manifest_path"]).parents[1]): "/crates" for crate in metadata()["packages"] if crate["source"]},
    }


@dataclass
class Program:
    arch: str
    path: Path

    @staticmethod
    def build(arch: str) -> "Program":
        env = {name: value for name, value in os.environ.items() if not OWN_SETTINGS.fullmatch(name)}
        flags = [f"--remap-path-prefix={old}={new}" for old, new in neutral_paths().items()]
        if arch != NATIVE:
            subprocess.run(["deploy/prerequisites.sh", "cross", CPUS[arch]], check=True)
        # These names select the distribution's own GCC. Plain `gcc` may be a newer one, whose runtime the supported systems lack.
        gcc, gxx = f"{CPUS[arch]}-linux-gnu-gcc", f"{CPUS[arch]}-linux-gnu-g++"
        print(f"compiling for {arch}; the first build takes 15 to 30 minutes on 2 cores", flush=True)
        env |= {
            "ROCKSDB_LIB_DIR": run("deploy/rocksdb.sh", env=env | {"CXX": gxx}),
            # These replace those in .cargo/config.toml.
            "CARGO_ENCODED_RUSTFLAGS": "\x1f".join([*flags, f"-Clinker={gcc}", "--cfg=tokio_unstable", "-Cstrip=symbols"]),
            f"CC_{target(arch)}": gcc,
            "CC_SHELL_ESCAPED_FLAGS": "1",
            "CFLAGS": shlex.join(f"-ffile-prefix-map={old}={new}" for old, new in neutral_paths().items()),
        }
        run("cargo", "build", "--release", "--locked", "--package=quorate", "--bin=quorate", f"--target={target(arch)}", env=env)
        return Program(arch, Path(metadata()["target_directory"], target(arch), "release/quorate"))

    def depends(self) -> str:
        """Returns the minimum library versions that provide the binary's symbols. The build machine's may be newer."""
        needs = run("readelf", "--version-info", self.path)
        libc, libcxx = (max(map(int, re.findall(rf"Name: {name}\.(\d+)", needs))) for name in (r"GLIBC_2", r"GLIBCXX_3\.4"))
        # GCC 12 introduced 3.4.30, GCC 13 added 3.4.31 and 3.4.32, and each later release adds one
        # more.
        gcc = {31: "13.1", 32: "13.2"}.get(libcxx, str(max(12, libcxx - 19)))
        return f"libc6 (>= 2.{libc}), libgcc-s1, libstdc++6 (>= {gcc})"
