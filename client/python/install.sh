# shellcheck shell=bash
# Sourced from this folder. Installs the tools and a freshly built wheel into $venv, and puts it on the PATH.
venv=$(realpath -m ../../target/python)
export PYTHONPYCACHEPREFIX=$venv/bytecode PIP_DISABLE_PIP_VERSION_CHECK=1
unset PYTHONDONTWRITEBYTECODE # Each test process would compile Django again.
[[ -x $venv/bin/pip ]] || python3 -m venv "$venv"
PATH=$venv/bin:$PATH
pip install --quiet --no-compile redis cachetools django django-stubs mypy pytest pytest-xdist ruff
wheel=$(./pack "$venv/dist")
pip install --quiet --no-deps --force-reinstall "$wheel"
