#!/usr/bin/env bash
# Checks the files of `make package` without installing them.
# shellcheck source=deploy/tests/lib.sh
. "$(dirname "$0")/lib.sh"
needs lintian=lintian
deploy/package "$HOLDLINE_BIN" "$work/dist" --fast
cd "$work"

(cd dist && sha256sum --check --strict SHA256SUMS)
[ "$(wc -l <dist/SHA256SUMS)" = 3 ] || fail "SHA256SUMS does not list the package, the tarball and the SBOM"

lintian --fail-on error dist/*.deb 2>&1 | tee lintian.out
ok "lintian reports no errors, and $(grep -c '^W:' lintian.out) warnings"

dpkg --extract dist/*.deb deb
mkdir local && tar -xf dist/*.tar.gz -C local --strip-components=1
for prefix in deb/usr local; do
    for file in lib/systemd/system/holdline.service lib/sysusers.d/holdline.conf share/man/man1/holdline.1.gz \
        share/man/man1/holdline-config-apply.1.gz share/bash-completion/completions/holdline \
        share/fish/vendor_completions.d/holdline.fish share/doc/holdline/docs/README.md \
        share/doc/holdline/deploy/virtual-ip/move-vip-{aws,bird}; do
        [ -s "$prefix/$file" ] || fail "$prefix/$file is missing"
    done
    linked=$(grep -rhoE 'deploy/examples/[a-z_]+\.py' "$prefix/share/doc/holdline/docs")
    (cd "$prefix/share/doc/holdline" && xargs ls <<<"$linked") || fail "$prefix lacks an example that its documentation names"
    while IFS=: read -r page link; do
        [ -e "$(dirname "$page")/$link" ] || fail "$page links to $link, which is not installed"
    done < <(grep -rPo --include='*.md' '\]\(\K[\w./-]+(?=[#)])' "$prefix/share/doc/holdline")
    [ "$("$prefix/bin/holdline" --version)" = "$("$HOLDLINE_BIN" --version)" ] || fail "$prefix has another binary"
    readelf --sections "$prefix/bin/holdline" >sections
    ! grep -E '\.(symtab|debug_)' sections || fail "the binary in $prefix is not stripped"
    zgrep -q '^rocksdb [0-9]' "$prefix/share/doc/holdline/THIRD-PARTY-LICENSES.gz" || fail "RocksDB's license is missing"
done
grep -q '^ExecStart=/usr/local/bin/holdline ' local/lib/systemd/system/holdline.service ||
    fail "the unit in the tarball does not run the binary in /usr/local"
ok "the package and the tarball have the stripped binary, the unit, man pages and completions"

python3 - dist/*.cdx.json deb/usr/bin/holdline <<'END'
import json, re, sys
from pathlib import Path

sbom = json.loads(Path(sys.argv[1]).read_text())
listed = {f"{it['name']}-{it['version']}" for it in sbom["components"]}
refs = {it["bom-ref"] for it in sbom["components"] + [sbom["metadata"]["component"]]}
assert all({it["ref"], *it["dependsOn"]} <= refs for it in sbom["dependencies"]), "a dependency is not a component"
for library in "rocksdb", "lz4", "zstd", "mimalloc":
    assert any(it["name"] == library and it["purl"].startswith("pkg:github/") for it in sbom["components"]), library
# The binary is an independent witness: its panic messages name the source files of the crates in it.
found = re.findall(rb"/registry/src/[^/]+/([\w.+-]+)/src/", Path(sys.argv[2]).read_bytes())
found = {it.decode() for it in found}
assert len(found) > 50 and found <= listed, f"not in the SBOM: {sorted(found - listed)}"
print(f"ok: the SBOM has {len(listed)} components, including RocksDB and the {len(found)} crates that the binary names")
END
