# Publishes the package, the tarball, the image, the SBOM and their checksums for a tag such as v0.1.0.
name: release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
jobs:
  package:
    runs-on: ubuntu-latest
    # The binary runs wherever glibc is at least as new as in this container: Debian 12 and Ubuntu 24.04 or later.
    container: rust:1-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag is the version
        run: test "v$(cargo pkgid --locked -p holdline | sed 's/.*@//')" = "$GITHUB_REF_NAME"
      - run: git config --global --add safe.directory "$PWD"
      - run: make package
      - run: .ci/setup lintian=lintian && lintian --fail-on error dist/*.deb
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error

  publish:
    needs: package
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - name: Build the image from the packaged binary, and test it
        run: |
          version=${GITHUB_REF_NAME#v}
          dpkg --extract dist/*.deb package
          make image HOLDLINE_BIN=package/usr/bin/holdline
          sudo make deploy-test ONLY=compose HOLDLINE_BIN=package/usr/bin/holdline
          cd dist
          docker save --output "holdline-$version-image.tar" "holdline:$version"
          gzip "holdline-$version-image.tar"
          sha256sum "holdline-$version-image.tar.gz" >>SHA256SUMS
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          options=(--verify-tag --title "Holdline ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md.")
          [[ $GITHUB_REF_NAME != *-* ]] || options+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" "${options[@]}" dist/*
