# shellcheck shell=bash
# Copies a binary to ROOT/usr/bin/NAME, and the shared libraries that it loads to their paths under ROOT.
# No NSS modules are copied: glibc has contained `files` and `dns` since version 2.34.
add_binary() { # root, binary, name
    local libraries library
    libraries=$(ldd "$2")
    if grep 'not found' <<<"$libraries" >&2; then
        echo "cannot build an image of $2: install the missing libraries above" >&2
        return 1
    fi
    install -D -m 755 "$2" "$1/usr/bin/$3"
    while read -r library; do
        install -D -m 755 "$library" "$1$library"
    done < <(grep -o '/[^ ]*' <<<"$libraries")
}
