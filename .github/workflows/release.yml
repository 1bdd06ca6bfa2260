# Runs `make release` for amd64 and arm64, and merges the results. A tag such as v0.1.0 is signed with the project's
# key and published. A manual run is a rehearsal: it signs with a throwaway key, and publishes nothing.
# See "Make a release" in CONTRIBUTING.md.
name: release
on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:
permissions:
  contents: read
# Each release extends the apt index of the previous one.
concurrency: release-${{ github.event_name }}
defaults:
  run:
    shell: bash
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    # Only this environment has the key. The jobs that compile or run third-party code are outside it.
    environment: ${{ github.event_name == 'push' && 'release' || 'rehearsal' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: deploy/release check
        env:
          RELEASE_TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}
          RELEASE_SIGNING_KEY: ${{ github.event_name == 'push' && secrets.RELEASE_SIGNING_KEY || '' }}
          RELEASE_SIGNING_PASSPHRASE: ${{ secrets.RELEASE_SIGNING_PASSPHRASE }}

  verify:
    needs: check
    uses: ./.github/workflows/ci.yml
    with:
      targets: test verify upgrade-test

  build:
    needs: check
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The binary runs wherever glibc is at least as new as in this container: Debian 12 and Ubuntu 24.04 or later.
    container: rust:1-bookworm
    timeout-minutes: 120
    env:
      DEBFULLNAME: ${{ vars.DEBFULLNAME }}
      DEBEMAIL: ${{ vars.DEBEMAIL || format('{0}@users.noreply.github.com', github.repository_owner) }}
      # Debian 12's Docker client uses the runner's daemon, which may reject the client's default version.
      DOCKER_API_VERSION: "1.44"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: azure/setup-helm@v5
      - run: git config --global --add safe.directory "$PWD"
      - run: make release
      - run: .ci/setup lintian=lintian && lintian --fail-on error dist/*.deb
      - uses: actions/upload-artifact@v7
        with:
          name: build-${{ matrix.runner }}
          path: |
            dist/*.deb
            dist/*.tar.gz
            dist/*.cdx.json
          if-no-files-found: error

  test:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: build-${{ matrix.runner }}
          path: dist
      - name: Kill nodes of the packaged binary during calls
        run: |
          dpkg --extract dist/*.deb package
          sudo make deploy-test ONLY=compose HOLDLINE_BIN=package/usr/bin/holdline

  merge:
    needs: [verify, test]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: ${{ github.event_name == 'push' && 'release' || 'rehearsal' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: build-*
          merge-multiple: true
          path: dist
      - run: deploy/release merge dist
        env:
          RELEASE_TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}
          RELEASE_SIGNING_KEY: ${{ github.event_name == 'push' && secrets.RELEASE_SIGNING_KEY || '' }}
          RELEASE_SIGNING_PASSPHRASE: ${{ secrets.RELEASE_SIGNING_PASSPHRASE }}
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: dist
          if-no-files-found: error

  publish:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: merge
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: dist
      - name: Publish one image for both architectures
        run: |
          version=${GITHUB_REF_NAME#v}
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$version
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for architecture in amd64 arm64; do
            docker load --input "dist/holdline-image-$version-$architecture.tar.gz"
            docker tag "holdline:$version" "$image-$architecture"
            docker push "$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
      # apt reads the index of the latest release, so a fix for an older version must become the latest too.
      - name: Publish the release, which updates the apt repository
        run: |
          kind=--latest
          [[ $GITHUB_REF_NAME != *-* ]] || kind=--prerelease
          gh release create "$GITHUB_REF_NAME" "$kind" --verify-tag --title "Holdline ${GITHUB_REF_NAME#v}" \
            --notes-file dist/RELEASE-NOTES.md dist/*
