# shellcheck shell=bash disable=SC2034
# The version and the addresses of a release. Must be sourced at the top of the repository.
workspace_version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)

# Both are empty outside of the workflow, unless the caller sets the variables.
source_url=${GITHUB_REPOSITORY:+https://github.com/$GITHUB_REPOSITORY}
registry=${REGISTRY:-${GITHUB_REPOSITORY:+ghcr.io/${GITHUB_REPOSITORY%/*}}}
# The name of an image has no capital letters, but that of an owner can.
registry=${registry,,}
