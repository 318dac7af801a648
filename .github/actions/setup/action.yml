name: Set up
description: Installs the programs with which the scripts install all others

runs:
  using: composite
  steps:
    - uses: actions/setup-node@v4
      with:
        node-version: 26
    # For nextest, cargo-deny, Helm and Kubernetes. A check that lacks its program fails, because GitHub sets CI=true.
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
