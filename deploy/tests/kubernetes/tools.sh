# shellcheck shell=bash disable=SC2154
# Puts programs that Debian lacks on the PATH, from conda-forge. Source it after lib.sh.
conda_tools() { # name of the directory in the cache, packages...
    local prefix=$cache/$1
    shift
    if [ "$(cat "$prefix/packages" 2>/dev/null)" != "$*" ]; then
        command -v micromamba >/dev/null ||
            fail "cannot install $* from conda-forge, because micromamba is not on the PATH: install it (https://mamba.readthedocs.io)"
        rm -rf "$prefix"
        micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@"
        echo "$*" >"$prefix/packages"
    fi
    PATH=$prefix/bin:$PATH
}
