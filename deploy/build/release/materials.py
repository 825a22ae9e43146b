"""Lists the binary's dependencies, their licenses and the tools that built it."""

import json
import re
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import quote

from program import CPUS, metadata, run, target

# Debian packages that contribute files to the container image.
IN_IMAGE = ("ca-certificates", "coreutils", "dash", "libacl1", "libc6", "libgcc-s1", "libpcre2-8-0", "libselinux1", "libstdc++6", "tar")

# Debian packages that contribute code to a release artifact or are used to build one.
TOOLS = re.compile(
    r"(binutils|gcc-\d+|g\+\+-\d+)(-\w+-linux-gnu)?|(libc6|libc6-dev|linux-libc-dev|libgcc-s1|libstdc\+\+6)(-\w+-cross)?"
    r"|libclang1-\d+|dpkg|liblzma5|zlib1g|python3|" + "|".join(map(re.escape, IN_IMAGE))
)


def version() -> str:
    return str(next(crate["version"] for crate in metadata()["packages"] if crate["name"] == "quorate"))


def rust_version() -> str:
    return run("rustc", "--version").split()[1]


@cache
def crates() -> list[Any]:
    """Returns the third-party crates linked on any architecture, without the test dependencies that the metadata includes."""
    targets = [f"--target={target(arch)}" for arch in CPUS]
    tree = run("cargo", "tree", "--locked", "--color=never", "--package=quorate", "--edges=normal,no-proc-macro", "--prefix=none", *targets)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    found = {(crate["name"], crate["version"]): crate for crate in metadata()["packages"] if crate["source"]}
    return [found[name] for name in sorted(linked & found.keys())]


def component(name: str, version: str, purl: str, license: str) -> dict[str, Any]:
    # Older crates separate alternative licenses with a slash.
    licenses = [{"expression": re.sub(r" ?/ ?", " OR ", license)}]
    return {"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl, "licenses": licenses}


def bill() -> str:
    """Returns the bill of materials in CycloneDX 1.5. It has no time and no serial number, which would differ between builds."""
    locked = re.findall(r'name = "(.*)"\nversion = "(.*)"\nsource = .*\nchecksum = "(.*)"', Path("Cargo.lock").read_text())
    checksums = {(name, version): checksum for name, version, checksum in locked}
    components = [component("rust-std", rust_version(), f"pkg:github/rust-lang/rust@{rust_version()}", "MIT OR Apache-2.0")]
    for crate in crates():
        name, number = crate["name"], crate["version"]
        hashes = [{"alg": "SHA-256", "content": checksums[name, number]}]
        components.append(component(name, number, f"pkg:cargo/{name}@{quote(number)}", crate["license"]) | {"hashes": hashes})
        if name == "librocksdb-sys":
            inner = number.partition("+")[2]
            components.append(component("rocksdb", inner, f"pkg:github/facebook/rocksdb@v{inner}", "Apache-2.0 AND BSD-3-Clause"))
    own = component("quorate", version(), f"pkg:generic/quorate@{version()}", "Apache-2.0") | {"type": "application"}
    whole = {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "metadata": {"component": own}, "components": components}
    return json.dumps(whole, indent=1) + "\n"


def licenses() -> str:
    """Returns each distinct license text once, preceded by the components that use it."""
    apache = Path("LICENSE").read_text(encoding="utf-8").strip()
    users = {apache: [f"quorate {version()}", f"the standard library of Rust {rust_version()}"]}
    for crate in crates():
        name, directory = f"{crate['name']} {crate['version']} ({crate['license']})", Path(crate["manifest_path"]).parent
        files = sorted(file for file in directory.rglob("*") if re.match(r"(?i)licen[cs]e|notice|copyright", file.name) and file.is_file())
        if not files and "Apache-2.0" not in crate["license"]:
            raise OSError(f"{name} has no license file")
        for text in dict.fromkeys(file.read_text(encoding="utf-8").strip() for file in files) or [apache]:
            users.setdefault(text, []).append(name)
    return "".join("\n".join(["=" * 80, *names, "=" * 80, "", text, "", ""]) for text, names in users.items())


def toolchain() -> str:
    installed = run("dpkg-query", "--show", "--showformat=${Package}=${Version}\n").splitlines()
    tools = sorted({line for line in installed if TOOLS.fullmatch(line.partition("=")[0])})
    return "\n".join([run("rustc", "--version"), *tools, ""])
