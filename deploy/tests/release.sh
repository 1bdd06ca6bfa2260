#!/usr/bin/env bash
# The files of `make release`, as a user gets them. An earlier version and this one are published to a local imitation
# of GitHub's releases. A fresh Debian container installs, upgrades and rolls back with apt, and rejects altered files.
# shellcheck source=deploy/tests/lib.sh
. "$(dirname "$0")/lib.sh"
needs docker=docker.io gpg=gpg gpg-agent=gpg-agent gpgv=gpgv python3=python3
unset "${!RELEASE_@}" "${!GITHUB_@}"
version=$("$HOLDLINE_BIN" --version | awk 'NR == 1 { print $2 }')
architecture=$(dpkg --print-architecture)
other=$([ "$architecture" = amd64 ] && echo arm64 || echo amd64)

rejects() { # text of the error, command...
    if "${@:2}" >"$work/rejected.out" 2>&1; then fail "this succeeded: ${*:2}"; fi
    grep -E -- "$1" "$work/rejected.out" || { cat "$work/rejected.out" && fail "${*:2} did not fail with \"$1\""; }
}
empty_package() { # version, architecture, directory
    mkdir -p "$work/empty/DEBIAN" "$3"
    printf 'Package: holdline\nVersion: %s-1\nArchitecture: %s\nMaintainer: Test <test@example.org>\nDescription: empty\n' \
        "${1/-/\~}" "$2" >"$work/empty/DEBIAN/control"
    dpkg-deb --build "$work/empty" "$3/holdline_$1-1_$2.deb"
}
new_key() { # name
    gpg --batch --passphrase secret --quick-generate-key "$1" ed25519 sign never
    gpg --batch --pinentry-mode loopback --passphrase secret --armor --export-secret-keys "$1"
}
export GNUPGHOME=$work/gnupg RELEASE_SIGNING_PASSPHRASE=secret
mkdir -m 700 "$GNUPGHOME"
on_exit "gpgconf --kill all"
our_key=$(new_key Ours)
other_key=$(new_key Other)

bootstrap_debian
container=holdline-test-release-$$
tar -C "$debian" --exclude=./etc/apt/sources.list --exclude='./var/cache/apt/*' --exclude='./var/lib/apt/lists/*' -c . |
    docker import - "$container"
on_exit "docker rmi $container"
mkdir -m 755 "$work/dist"
docker run --detach --name "$container" --network host --volume "$work/dist:$work/dist:ro" "$container" sleep infinity
on_exit "docker rm --force $container"
run() { docker exec --env DEBIAN_FRONTEND=noninteractive "$container" "$@"; }
update() { run sh -c 'rm -rf /var/lib/apt/lists/* && apt-get update --error-on=any 2>&1' | tee "$work/update.out"; }
installed() { run dpkg-query --show --showformat '${Version}' holdline; }

# `make release` on a developer's machine.
deploy/release build "$HOLDLINE_BIN" "$work/dist" --fast
cp -r "$work/dist" "$work/new"
deploy/release merge "$work/dist" 2>&1 | tee "$work/merge.out"
grep -q THROWAWAY "$work/merge.out" || fail "there is no notice about the throwaway key"
run cp "$work/dist/holdline.sources" /etc/apt/sources.list.d/
update
run apt-get install --yes --no-install-recommends holdline
[ "$(run holdline --version)" = "$("$HOLDLINE_BIN" --version)" ] || fail "apt installed another binary"
run apt-get purge --yes holdline
ok "apt install holdline works from dist/ in a fresh container"

docker rmi --force "holdline:$version"
docker load --input "$work/dist/holdline-image-$version-$architecture.tar.gz"
[ "$(docker run --rm "holdline:$version" --version)" = "$("$HOLDLINE_BIN" --version)" ] || fail "the image has another binary"
ok "the image loads and runs"

# Like GitHub, the server redirects releases/latest/download/FILE to the latest release.
releases=$work/www/Owner/holdline/releases
mkdir -p "$releases/download"
python3 - "$work" <<'END' &
import functools, http.server, pathlib, sys

work = pathlib.Path(sys.argv[1])

class Releases(http.server.SimpleHTTPRequestHandler):
    def do_GET(self):
        if "/latest/download/" not in self.path or not (work / "latest").exists():
            return super().do_GET()
        self.send_response(302)
        self.send_header("Location", self.path.replace("latest/download", "download/" + (work / "latest").read_text()))
        self.send_header("Content-Length", "0")
        self.end_headers()

server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Releases, directory=work / "www"))
(work / "port").write_text(str(server.server_port))
server.serve_forever()
END
on_exit "kill $!"
wait_for 10 "the server" test -s "$work/port"
GITHUB_SERVER_URL=http://127.0.0.1:$(cat "$work/port")
export GITHUB_SERVER_URL GITHUB_REPOSITORY=Owner/holdline
publish() { mv "$2" "$releases/download/$1" && printf %s "$1" >"$work/latest"; } # tag, directory

mkdir "$work/earlier"
cp -r .ci deploy Cargo.toml "$work/earlier"
sed -i "s/^version = \"$version\"/version = \"0.0.1\"/" "$work/earlier/Cargo.toml"
earlier() { RELEASE_TAG=v0.0.1 RELEASE_SIGNING_KEY=${1?key} "$work/earlier/deploy/release" "${@:2}"; }
printf '## 0.0.1 (unreleased)\n' >"$work/earlier/CHANGELOG.md"
rejects 'Chart.yaml' earlier "$our_key" check
sed -i "s/: $version$/: 0.0.1/" "$work/earlier/deploy/helm/Chart.yaml"
rejects 'needs a date' earlier "$our_key" check
printf '## 0.0.1 (2020-01-02)\n\n## 0.0.0 (2020-01-01)\n' >"$work/earlier/CHANGELOG.md"
rejects 'run make freeze' earlier "$our_key" check
mkdir -p "$work/earlier/compatibility/0.0.1"
rejects 'without RELEASE_SIGNING_KEY' earlier '' check
RELEASE_SIGNING_PASSPHRASE=wrong rejects 'cannot sign' earlier "$our_key" check
RELEASE_TAG=v0.0.1 rejects 'the tag is v0.0.1' deploy/release check
empty_package 0.0.1 "$architecture" "$work/old"
rejects 'cannot keep the earlier versions' earlier "$our_key" merge "$work/old"
printf '## 0.0.1 (2020-01-02)\n' >"$work/earlier/CHANGELOG.md"
earlier "$our_key" merge "$work/old"
publish v0.0.1 "$work/old"
ok "a tag needs the key, matching versions, a dated changelog, frozen formats and the earlier releases"

run /usr/lib/apt/apt-helper download-file "$GITHUB_SERVER_URL/Owner/holdline/releases/latest/download/holdline.sources" /tmp/sources
run cp /tmp/sources /etc/apt/sources.list.d/holdline.sources
update
run apt-get install --yes holdline
[ "$(installed)" = 0.0.1-1 ] || fail "apt installed $(installed)"

empty_package "$version" "$other" "$work/new"
merge() { RELEASE_SIGNING_KEY=$1 deploy/release merge "$work/new"; }
rejects 'is not signed by' merge "$other_key"
cp "$releases/download/v0.0.1/Packages" "$work/Packages"
echo >>"$releases/download/v0.0.1/Packages"
rejects 'does not match its signed checksum' merge "$our_key"
cp "$work/Packages" "$releases/download/v0.0.1/Packages"
merge "$our_key"
# While a key is being replaced, both sign, and hosts know only the old one.
merge "$our_key"$'\n'"$other_key"
publish "v$version" "$work/new"
cd "$releases/download/v$version"

update
! grep '^W: Conflicting' "$work/update.out" || fail "apt warns about the repository"
run apt-get upgrade --yes --no-install-recommends
[ "$(run holdline --version)" = "$("$HOLDLINE_BIN" --version)" ] || fail "the upgrade installed another binary"
run apt-get clean
run apt-get install --yes --allow-downgrades holdline=0.0.1-1
[ "$(installed)" = 0.0.1-1 ] || fail "the rollback installed $(installed)"
run sh -ec "dpkg --add-architecture $other; apt-get update; cd /tmp; apt-get download holdline:$other"
ok "apt upgrades to $version, rolls back to the earlier release, and finds both architectures"

gpgv --keyring ./holdline-keyring.gpg SHA256SUMS.asc SHA256SUMS
sha256sum --check --strict SHA256SUMS
[ "$(cut -c 67- SHA256SUMS)" = "$(printf '%s\n' * | grep -v ^SHA256SUMS)" ] || fail "SHA256SUMS does not list every file"
tar -xOf "holdline-$version.tgz" holdline/values.yaml | grep -x '  repository: ghcr.io/owner/holdline' ||
    fail "the chart does not use the published image"
grep -q "](http.*/Owner/holdline/blob/v$version/docs/" RELEASE-NOTES.md || fail "the release notes have no links to the tag"
echo >>SHA256SUMS
rejects 'BAD signature' gpgv --keyring ./holdline-keyring.gpg SHA256SUMS.asc SHA256SUMS
ok "the signed checksums cover every file, and the chart and the notes refer to the release"

# Each change keeps the size of its file.
printf X | dd of="holdline_$version-1_$architecture.deb" bs=1 seek=200 conv=notrunc
run apt-get clean
rejects 'Hash Sum mismatch' run apt-get install --yes holdline
sed -i 's/^Description: empty/Description: EMPTY/' Packages
rejects 'Hash Sum mismatch' update
apt-ftparchive release . | gpg --batch --yes --pinentry-mode loopback --passphrase secret --local-user Other --clearsign --output "$work/forged"
sed -i 's/^Label: Holdline/Label: HOLDLINE/' InRelease
rejects 'BADSIG|Message has been manipulated' update
cp "$work/forged" InRelease
rejects 'NO_PUBKEY|Missing key' update
rm InRelease
rejects 'does not have a Release file' update
[ "$(installed)" = 0.0.1-1 ] || fail "apt installed an altered package"
ok "apt rejects an altered package, index or signature, another key, and an unsigned repository"
