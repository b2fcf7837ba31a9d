# See "Publish a release" in CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  IMAGE: ghcr.io/${{ github.repository }}

jobs:
  ci:
    uses: ./.github/workflows/ci.yaml

  packages:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The packages need this system's C library or a newer one.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/languages
      - run: deploy/release/assemble --check "$GITHUB_REF_NAME" "$IMAGE" target/packages
      - run: deploy/packages/build
      - name: Install the package and run the demo
        run: |
          apt-get update
          apt-get install --yes ./target/packages/*.deb
          cd / && rookery demo --once
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.runner }}
          path: target/packages
          if-no-files-found: error

  publish:
    needs: [ci, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/packages
      - name: Install Python, Helm, Syft and mdBook
        run: |
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/tools" --override-channels --channel conda-forge \
              "python=$(cat .python-version)" kubernetes-helm=4.2 syft=1.44 mdbook=0.5.2
          echo "$RUNNER_TEMP/tools/bin" >> "$GITHUB_PATH"
      - name: Build the manual
        run: |
          deploy/site/build target/rookery-manual
          tar --create --gzip --file "target/packages/rookery-manual-${GITHUB_REF_NAME#v}.tar.gz" -C target rookery-manual
      - run: deploy/release/assemble "$GITHUB_REF_NAME" "$IMAGE" target/packages
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          printenv GH_TOKEN | docker login "${IMAGE%%/*}" --username "$GITHUB_ACTOR" --password-stdin
          deploy/release/push "$GITHUB_REF_NAME" "$IMAGE" target/packages
          gh release create "$GITHUB_REF_NAME" target/packages/* --repo "$GITHUB_REPOSITORY" --verify-tag \
              --notes-file target/packages/NOTES.md
