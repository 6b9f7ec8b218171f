# Publishes a release for each version tag. CONTRIBUTING.md has the procedure.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions: {}

concurrency: release-${{ github.ref_name }}

env:
  REGISTRY: ghcr.io/${{ github.repository_owner }}

defaults:
  run:
    shell: bash

jobs:
  test:
    uses: ./.github/workflows/test.yaml
    permissions:
      contents: read

  # Runs third-party build tools, so it has no write access.
  build:
    runs-on: ubuntu-24.04
    # Packages built against the runner's newer glibc might not run on Debian 12.
    container: golang:1.26-bookworm
    timeout-minutes: 45
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Check the tag
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE" # owned by the runner's user
          deploy/release check "$GITHUB_REF_NAME"
      - name: Install the build dependencies
        run: |
          apt-get update
          apt-get install -y --no-install-recommends libibverbs-dev librdmacm-dev python3-build python3-setuptools python3-wheel
      - run: make dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
          if-no-files-found: error
          overwrite: true
          retention-days: 7

  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04 # has gh, jq and skopeo
    timeout-minutes: 20
    permissions:
      contents: write # the release
      packages: write # the images
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - name: Publish
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
          REGISTRY_AUTH_FILE: ${{ runner.temp }}/auth.json
        run: |
          skopeo login --username "$GITHUB_ACTOR" --password-stdin "${REGISTRY%%/*}" <<<"$GH_TOKEN"
          deploy/release publish "$GITHUB_REF_NAME"
