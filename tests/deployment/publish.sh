#!/usr/bin/env bash
# Builds a release, uploads it to stand-ins of the three registries, and installs from them like a user. The stand-ins
# and all uploads are in a network namespace that has only loopback.
#
# Usage, as root:  apt-get install buildah dpkg-dev && RAFTKV_BIN_DIR=$PWD/target/packaged tests/deployment/publish.sh
#   FOR_TESTS=1   accepts the programs of a debug build
#   FILES         keeps the files of the release in this directory, and uses them again if it exists
source "$(dirname "$0")/../etcd/lib/common.sh"
source packaging/names.sh
source tests/deployment/helm.sh
((EUID == 0)) || skip "it needs root"
command -v buildah >/dev/null || skip "buildah is missing: install it"
need_raftkv

repository=$PWD version=$workspace_version
images=127.0.0.1:5000 python_index=http://127.0.0.1:5001 npm_registry=http://127.0.0.1:5002
export GITHUB_REPOSITORY=Example/raftkv REGISTRY=$images/Example FILES=${FILES:-$work/files}
export OUT=$FILES
buildah() { unshare --mount buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs "$@"; }
case $(uname -m) in
x86_64) own=linux-x64 other_machine=aarch64 other_architecture=arm64 other_elf='\xb7' ;;
*) own=linux-arm64 other_machine=x86_64 other_architecture=amd64 other_elf='\x3e' ;;
esac

# This machine cannot build for the other platforms. Their programs here are only headers, and their images are empty.
add_other_platforms() {
    local header name container
    mkdir "$work/other"
    # shellcheck disable=SC2016
    printf '#!/bin/sh\ncp "$4" "$3"\n' >"$work/other/strip" && chmod +x "$work/other/strip"
    for header in '\xcf\xfa\xed\xfe\x0c\0\0\x01' "\\x7fELF..............$other_elf\\x00\\x00GLIBC_2.34"; do
        printf %b "$header" | tee "$work/other/kvctl" >"$work/other/server"
        PATH=$work/other:$PATH packaging/server_packages.py --binaries "$work/other" --out "$FILES"
    done
    for name in raftkv raftkv-etcd; do
        container=$(buildah from scratch)
        buildah config --arch "$other_architecture" "$container"
        buildah commit --quiet "$container" "docker-archive:$FILES/$name-image-$version-$other_machine.tar"
        gzip "$FILES/$name-image-$version-$other_machine.tar"
    done
}

if [ -z "${IN_PRIVATE_NETWORK:-}" ]; then
    cached registry from_debian docker-registry
    cached publish-python from_pypi pypiserver==2.4.3 twine==7.0.0 uv==0.14.0
    cached publish-wheels pip download httptools pytest
    # Later versions need Node.js 22.
    cached verdaccio npm install --silent --ignore-scripts --no-audit --no-fund --prefix . verdaccio@6.8.0
    if [ ! -d "$FILES" ]; then
        BINARIES=$RAFTKV_BIN_DIR packaging/release untagged programs images chart libraries site
        add_other_platforms
    fi
    IN_PRIVATE_NETWORK=1 unshare --net "$repository/tests/deployment/publish.sh"
    exit
fi
ip link set lo up

# A user has Python, Node.js and uv, an empty home directory, and nothing of this repository.
mkdir "$work"/{home,path}
ln -s "$(python3 -c 'import sys; print(sys.executable)')" "$work/path/python3"
ln -s "$(command -v node)" "$(command -v npm)" "$(command -v npx)" "$cache"/publish-python/bin/uv{,x} "$work/path"
user_path=$work/path:/usr/bin:/bin
as_user() {
    env -i HOME="$work/home" PATH="$user_path" PIP_CONFIG_FILE=/dev/null PIP_INDEX_URL="$python_index/simple" \
        UV_DEFAULT_INDEX="$python_index/simple" npm_config_registry="$npm_registry" npm_config_update_notifier=false "$@"
}
# Node.js and pytest look for settings in the parents of a project, so it is outside of the repository.
projects=$(mktemp -d)
before_exit() { rm -rf "$projects"; }
in_new_project() {
    cd "$(mktemp -d -p "$projects")"
    cp "$repository"/tests/deployment/application/* .
}

start_stand_ins() {
    need_certificates
    export SSL_CERT_FILE=$certificates/ca.pem REGISTRY_AUTH_FILE=$work/auth.json
    # shellcheck disable=SC2016
    perl -e 'print "test:", crypt("test", q($2b$04$) . "." x 22), "\n"' >"$work/users"
    cat >"$work/registry.yml" <<END
version: 0.1
storage: {filesystem: {rootdirectory: "$work/registry"}}
auth: {htpasswd: {realm: test, path: "$work/users"}}
http: {addr: "$images", tls: {certificate: "$certificates/node.pem", key: "$certificates/node.key"}}
END
    # The registry would take the variables that begin with REGISTRY as settings.
    start registry env -i "$cache/registry/usr/bin/docker-registry" serve "$work/registry.yml"

    mkdir "$work/wheels"
    cp "$cache"/publish-wheels/*.whl "$work/wheels"
    start pypiserver env PYTHONPATH="$cache/publish-python" python3 -S -m pypiserver run --host 127.0.0.1 \
        --port "${python_index##*:}" --authenticate . --passwords . --disable-fallback "$work/wheels"

    cat >"$work/verdaccio.yml" <<END
storage: $work/verdaccio
max_body_size: 200mb
web: {enable: false}
auth: {htpasswd: {file: "$work/npm-users"}}
uplinks: {}
packages: {"**": {access: \$all, publish: \$all}}
END
    start verdaccio "$cache/verdaccio/node_modules/.bin/verdaccio" --config "$work/verdaccio.yml" --listen "$npm_registry"
    printf 'registry=%s\n%s/:_authToken=none\n' "$npm_registry" "${npm_registry#http:}" >"$work/npmrc"

    eventually buildah login --username test --password test "$images"
    eventually curl -sSf "$python_index/health"
    eventually curl -sSf "$npm_registry/-/ping"
}

publish() {
    npm_config_userconfig=$work/npmrc npm_config_registry=$npm_registry npm_config_cache=$work/npm-cache \
        npm_config_fetch_retries=0 packaging/publish "$@"
}
twine() { python_with publish-python -m twine "$@"; }

a_dry_run_uploads_nothing() {
    prints '*would run*manifest push*would run: helm push*would run: npm publish*' publish --dry-run images chart npm
    prints '' find "$work" -path "$work/registry/*" -o -path "$work/verdaccio/raftkv*"
}

a_chart_for_another_registry_is_refused() { REGISTRY=$images/other refuses 'names another image' publish chart; }

the_uploads_succeed() {
    prints '*' publish images chart npm
    # The action of the workflow runs the same two commands.
    prints '*' twine check --strict "$FILES"/*.whl
    prints '*' twine upload --repository-url "$python_index" --username test --password test "$FILES"/*.whl
}

a_repeated_upload_to_npm_changes_nothing() { prints "*raftkv $version is published already" publish npm; }

the_images_have_both_architectures() {
    local name
    for name in raftkv{,-etcd}/manifests/{"$version",latest}; do
        curl -sSf --cacert "$SSL_CERT_FILE" --user test:test --output "$work/manifest" \
            --header 'Accept: application/vnd.docker.distribution.manifest.list.v2+json' "https://$images/v2/example/$name"
        prints 'amd64 arm64' jq -r '[.manifests[].platform.architecture] | sort[]' "$work/manifest"
    done
}

the_chart_names_an_image_that_stores_a_key() {
    local image container
    prints '*' helm pull --registry-config "$REGISTRY_AUTH_FILE" --destination "$work" --untar \
        "oci://$images/example/charts/raftkv"
    cmp LICENSE-MIT "$work/raftkv/LICENSE-MIT"
    image=$(helm template "$work/raftkv" | sed -n 's/^ *image: "\?\([^"]*\)"\?$/\1/p' | sort -u)
    prints "$images/example/raftkv:$version" echo "$image"
    container=$(buildah from --quiet --pull-always "$image")
    start container unshare --pid --fork --kill-child --mount-proc buildah --root "$work/storage" --runroot "$work/run" \
        --storage-driver vfs run --isolation chroot "$container" -- raftkv --trusted-network
    eventually curl -sSf 127.0.0.1:8080/readyz
    prints 'revision *' buildah run --isolation chroot "$container" -- kvctl set greeting hello
    prints '*"hello"*' curl -sSf '127.0.0.1:8080/get?key=greeting'
    stop container
    eventually refuses connect curl -sS 127.0.0.1:8080
    has_licences "$work"/storage/vfs/dir/*/usr/share/doc/raftkv
    prints '*etcd Version*' buildah run --isolation chroot "$(buildah from --quiet "$images/example/raftkv-etcd")" -- etcd --version
}

# has_licences DIRECTORY
has_licences() {
    local text
    cmp "$repository/LICENSE-MIT" "$1/LICENSE-MIT"
    cmp "$repository/LICENSE-APACHE" "$1/LICENSE-APACHE"
    for text in 'Jason Evans' aws-lc/LICENSE 'Mozilla Public License' '^lsm-tree ' '^age '; do
        grep -q "$text" "$1/THIRD-PARTY-LICENSES" || fail "the licences in $1 lack $text"
    done
}

pip_gives_the_fixture_its_server() (
    in_new_project
    as_user python3 -m venv venv
    prints '*' as_user venv/bin/pip install 'raftkv[server]' pytest
    prints '*1 passed*' as_user venv/bin/pytest test_installed.py
    has_licences venv/lib/*/site-packages/raftkv_server-*.dist-info/licenses
    for name in LICENSE-{MIT,APACHE}; do cmp "$repository/$name" venv/lib/*/site-packages/raftkv-*.dist-info/licenses/"$name"; done
)

# first_steps COMMAND...: `dev` runs by the command, and kvctl by the same command with the name of that program.
first_steps() {
    printf '#!/bin/sh\nexec %s kvctl "$@"\n' "${*:1:$#-1}" >kvctl && chmod +x kvctl
    user_path=$user_path:$PWD as_user "$repository/tests/macos/first-steps" "$@"
}

uvx_starts_a_cluster() (
    in_new_project
    first_steps uvx --from raftkv-server raftkv
)

npx_starts_a_cluster() (
    in_new_project
    prints "raftkv $version" as_user npx --yes raftkv-server --version
    first_steps npx --yes --package raftkv-server raftkv
)

npm_gives_the_helper_its_server() (
    in_new_project
    prints '*' as_user npm install --ignore-scripts --no-audit raftkv raftkv-server
    prints "raftkv raftkv-server raftkv-server-$own" ls node_modules
    prints '' as_user node installed.mjs
    has_licences "node_modules/raftkv-server-$own"
    prints 3 jq -s "map(select(.repository.url == \"git+https://github.com/$GITHUB_REPOSITORY.git\")) | length" \
        node_modules/*/package.json
    rm -r "node_modules/raftkv-server-$own"
    refuses 'with its optional dependencies' as_user node_modules/.bin/kvctl --version
)

a_mac_gets_its_own_packages() (
    in_new_project
    prints '*' as_user npm install --no-audit --os darwin --cpu arm64 raftkv-server
    prints 'raftkv-server raftkv-server-darwin-arm64' ls node_modules
    prints '*macosx_11_0_arm64.whl*' as_user python3 -m pip download --no-deps --platform macosx_14_0_arm64 raftkv-server
)

the_manual_has_the_real_names() {
    local name
    tar -xOf "$FILES/raftkv-manual-$version.tar.gz" "raftkv-manual-$version/docs/start/install.html" >"$work/page"
    prints "*oci://$images/example/charts/raftkv *" cat "$work/page"
    ! grep -E 'OWNER|VERSION|not published' "$work/page" || fail "the page on installation has placeholders"
    grep -oP "github.com/$GITHUB_REPOSITORY/releases/download/v$version/\K[\w.-]+" "$work/page" >"$work/downloads"
    while read -r name; do
        [[ -f $FILES/$name || $own != linux-x64 ]] || fail "the page names $name, which the release lacks"
    done <"$work/downloads"
}

# stops_gracefully SIGNAL process|group COMMAND...: one signal must end all processes of a server's command, and cleanly.
stops_gracefully() (
    in_new_project
    set -m
    # shellcheck disable=SC2016
    as_user sh -c 'echo $$ >pid && exec "$@"' sh "${@:3}" --data-dir data </dev/null >log 2>&1 &
    group=$!
    set +m
    trap 'kill -KILL -- "-$group" 2>/dev/null || true' EXIT
    eventually grep -E 'Press Ctrl-C|SERVING' log
    if [ "$2" = group ]; then kill "-$1" -- "-$group"; else kill "-$1" "$(<pid)"; fi
    patience=20 eventually refuses 'No such process' kill -0 -- "-$group"
    prints '* stopped*' cat log
    ! grep 'second signal' log || fail "one $1 to the $2 has stopped a node uncleanly"
)
npx_in_dash=(npx --yes --script-shell dash raftkv-server)
single_node=(--id node1 --listen 127.0.0.1:0 --http 127.0.0.1:0)
a_signal_to_npx_stops_the_cluster() { stops_gracefully TERM process "${npx_in_dash[@]}" dev --verbose; }
a_signal_to_npx_stops_a_node() { stops_gracefully TERM process "${npx_in_dash[@]}" "${single_node[@]}"; }
a_signal_to_the_group_counts_once() {
    stops_gracefully INT group "${npx_in_dash[@]}" "${single_node[@]}"
    stops_gracefully TERM group "${npx_in_dash[@]}" "${single_node[@]}"
}

# Yarn starts the commands in this way.
node_runs_the_launcher() (
    in_new_project
    prints '*' as_user npm install --no-audit raftkv-server
    prints "kvctl $version" as_user node node_modules/.bin/kvctl --version
    prints '* status 2' as_user sh -c 'node node_modules/.bin/raftkv --no-such-flag; echo status $?'
    stops_gracefully TERM process node "$PWD/node_modules/.bin/raftkv" "${single_node[@]}"
)

# Enters a copy of the files that packaging/release needs for the chart and the checksums.
in_copy_of_repository() {
    local copy
    copy=$(mktemp -d -p "$projects")
    cp -R --parents Cargo.toml LICENSE-* packaging deploy/helm tests/{lib,etcd/lib,deployment/helm.sh} \
        client/python/pyproject.toml client/typescript/package{,-lock}.json "$copy"
    cd "$copy"
    export CARGO_TARGET_DIR=$target OUT=$copy/packaging
}

a_tag_needs_a_complete_changelog() (
    in_copy_of_repository
    printf '## 99.0 (unreleased)\n## %s\n' "$version" >CHANGELOG.md
    refuses 'has an unreleased section' packaging/release "v$version" checksums
    prints '*' packaging/release untagged checksums
    echo "## ${version}1" >CHANGELOG.md
    refuses "no section for $version" packaging/release "v$version" checksums
    echo "## ${version%.0}" >CHANGELOG.md
    prints '*' packaging/release "v$version" checksums
)

placeholders_create_the_names_in_npm() {
    local file
    OUT=$work/nothing prints '*' publish npm-names
    prints 5 grep -c '/raftkv[a-z0-9-]*-0\.0\.0\.tgz$' <(find "$work/verdaccio" -name '*.tgz')
    for file in "$work"/verdaccio/*/*.tgz; do prints package/package.json tar -tf "$file"; done
    prints '*raftkv exists already*' publish npm-names
}

the_chart_has_the_version_of_the_image() (
    in_copy_of_repository
    sed -i 's/^appVersion: .*/appVersion: 0.0.1/' deploy/helm/Chart.yaml
    prints '*' packaging/release untagged chart
    prints "*appVersion: $version *" helm show chart "$OUT/raftkv-chart-$version.tgz"
)

needs_of() { sed -n "/^  $1:\$/,/^\$/s/^    needs: //p" .github/workflows/release.yml | tr -d '[]'; }
the_workflow_uploads_in_order() {
    prints python-server needs_of python
    prints 'python, npm' needs_of containers
    prints containers needs_of release
}

the_packages_have_the_real_names() {
    local doc=share/doc/raftkv
    local page=$doc/docs/start/install.md
    tar -xOf "$FILES/raftkv-$version"-linux-*.tar.gz --wildcards "*/$page" >"$work/page"
    prints "*oci://$images/example/charts/raftkv --version $version*" cat "$work/page"
    ! grep -E 'OWNER|VERSION|not published' "$work/page" || fail "the page in the archive has placeholders"
    dpkg-deb --fsys-tarfile "$FILES"/raftkv_*.deb | tar -xO "./usr/$page" | cmp - "$work/page"
    page=$doc/README.md
    dpkg-deb --fsys-tarfile "$FILES"/raftkv_*.deb | tar -xO "./usr/$page" >"$work/page"
    prints "*uv tool install raftkv-server==$version *cargo test*" cat "$work/page"
    ! grep 'cargo build' "$work/page" || fail "the README in the package begins with a build"
}

the_helper_works_in_another_directory() (
    in_new_project
    prints '*' as_user npm install --no-audit raftkv raftkv-server
    prints '' as_user env --chdir "$projects" node "$PWD/installed.mjs"
)

uvx_needs_only_the_name_of_the_package() {
    prints "*raftkv $version" as_user uvx raftkv-server --version
    stops_gracefully TERM process uvx raftkv-server dev --verbose
}

the_npm_library_has_a_readme_and_licences() {
    local file
    for file in LICENSE-{MIT,APACHE} client/typescript/README.md; do
        tar -xOf "$FILES/raftkv-$version.tgz" "package/${file##*/}" | cmp - "$file"
    done
}

start_stand_ins
check a_dry_run_uploads_nothing a_chart_for_another_registry_is_refused placeholders_create_the_names_in_npm \
    the_uploads_succeed a_repeated_upload_to_npm_changes_nothing the_images_have_both_architectures \
    the_chart_names_an_image_that_stores_a_key pip_gives_the_fixture_its_server uvx_starts_a_cluster npx_starts_a_cluster \
    npm_gives_the_helper_its_server a_mac_gets_its_own_packages the_manual_has_the_real_names
check a_signal_to_npx_stops_the_cluster a_signal_to_npx_stops_a_node a_signal_to_the_group_counts_once node_runs_the_launcher
check a_tag_needs_a_complete_changelog
check the_chart_has_the_version_of_the_image
check the_workflow_uploads_in_order
check the_packages_have_the_real_names
check the_helper_works_in_another_directory
check uvx_needs_only_the_name_of_the_package
check the_npm_library_has_a_readme_and_licences
