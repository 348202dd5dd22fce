# Publishes a release when a tag such as v1.1.0 is pushed. CONTRIBUTING.md describes the steps before that.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    runs-on: ubuntu-24.04
    # The binary needs the glibc of the system that builds it.
    container: debian:12
    steps:
      - name: Install git and make
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git make
          git config --global --add safe.directory "$GITHUB_WORKSPACE"

      - uses: actions/checkout@v4
        with:
          # `make release` compares the tag with the tested commit.
          fetch-depth: 0
          persist-credentials: false

      - run: make release

      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/publish
          if-no-files-found: error

  # A job of its own, so that no library's build script runs beside the signing key or the right to publish.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release

      - name: Check the files, and sign the checksums if there is a key
        env:
          SECRET_KEY: ${{ secrets.RELEASE_SECRET_KEY }}
        run: |
          sha256sum --check --strict SHA256SUMS
          if [ -z "$SECRET_KEY" ]; then
            echo "::warning::The release is not signed, because the secret RELEASE_SECRET_KEY is not set."
            exit
          fi
          GNUPGHOME=$(mktemp -d)
          export GNUPGHOME
          trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
          printenv SECRET_KEY | gpg --batch --import
          gpg --batch --armor --detach-sign SHA256SUMS

      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          at=$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME
          notes="[Changes]($at/CHANGELOG.md), [evidence]($at/docs/reference/evidence.md), and [how to verify a download]($at/docs/start/install.md#verify-a-download)."
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "pgstead ${GITHUB_REF_NAME#v}" --notes "$notes" ./*
