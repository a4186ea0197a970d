"""Installs applications and servers from the registries that apt, pip, npm and micromamba are set up with."""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
INSTALLED = Path(os.environ.get("APPLICATIONS_DIR", ROOT / "target/applications")).resolve()
COMMAND_SECONDS_MAX = 1200


def run(*command: object, folder: Path | None = None) -> str:
    """Returns the standard output of a command. Shows all of its output if it fails."""
    words = [str(word) for word in command]
    result = subprocess.run(
        words,
        cwd=folder,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=COMMAND_SECONDS_MAX,
        check=False,
    )
    if result.returncode != 0:
        print(result.stdout, result.stderr, sep="\n", file=sys.stderr)
        result.check_returncode()
    return result.stdout


def once(name: str, versions: list[str], fill: Callable[[Path], None]) -> Path:
    """Returns the folder of that name. `fill` installs into it, unless it already has these versions."""
    folder = INSTALLED / name
    stamp = folder / "versions.txt"
    wanted = " ".join(versions)
    if not stamp.exists() or stamp.read_text() != wanted:
        print(f"installing {name}", file=sys.stderr)
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        fill(folder)
        stamp.write_text(wanted)
    return folder


def apt_get(*arguments: str) -> None:
    sudo = [] if os.geteuid() == 0 else ["sudo"]
    run(*sudo, "env", "DEBIAN_FRONTEND=noninteractive", "apt-get", *arguments)


def debian_packages(*names: str) -> None:
    """Installs those that are missing on the system."""
    known = run("dpkg-query", "--show", "--showformat", "${Package} ${db:Status-Status}\n").splitlines()
    if missing := [name for name in names if f"{name} installed" not in known]:
        print("installing", *missing, file=sys.stderr)
        apt_get("update")
        apt_get("install", "-y", "--no-install-recommends", *missing)


def conda_program(program: Path, package: str) -> Path:
    """Installs a package from conda-forge, unless its program `PREFIX/bin/NAME` exists."""
    if not program.exists():
        print(f"installing {package}", file=sys.stderr)
        run("micromamba", "create", "--yes", "--prefix", program.parent.parent, "--channel", "conda-forge", package)
    return program
