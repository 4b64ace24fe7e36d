# shellcheck shell=bash disable=SC2154
# Builds and installs the packages of client/python and client/typescript. Must be sourced after tests/etcd/lib/common.sh.
sources=$PWD

# fingerprint FILE...: changes with the contents of the files, so that `cached` runs its command again.
fingerprint() { cat "$@" | sha256sum | cut -c 1-16; }

# from_npm FOLDER FINGERPRINT: installs the locked packages of a folder of the repository.
from_npm() { cp "$sources/$1"/package{,-lock}.json . && npm ci --silent --ignore-scripts --no-audit --no-fund; }
# from_requirements FOLDER FINGERPRINT: the same for Python.
from_requirements() { from_pypi --no-deps --requirement "$sources/$1/requirements.txt"; }

need_dependencies() {
    if ! { command -v npm && node -e 'process.exit(+(parseInt(process.versions.node) < 20))'; } >/dev/null; then
        skip "Node.js 20 or later with npm is missing"
    fi
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' || skip "Python 3.11 or later is missing"
    cached clients-python from_requirements tests/clients "$(fingerprint tests/clients/requirements.txt)"
    cached clients-node from_npm client/typescript "$(fingerprint client/typescript/package-lock.json)"
}

# Sets NODE_TOOLS to a directory with eslint, Express, Jest and the TypeScript that most projects have.
need_node_tools() {
    cached clients-node-tools from_npm tests/clients "$(fingerprint tests/clients/package-lock.json)"
    export NODE_TOOLS=$cache/clients-node-tools/node_modules
}

# Builds a wheel and a tarball from copies of the sources, and installs both in the current directory like a user would.
# The TypeScript programs are then compiled against the installed package.
install_libraries() {
    local -x PYTHONPATH=$cache/clients-python PATH=$cache/clients-node/node_modules/.bin:$PATH PIP_ROOT_USER_ACTION=ignore
    mkdir -p packages/{python,typescript} programs
    cp -R "$sources"/client/python/{pyproject.toml,LICENSE-*,raftkv} packages/python &&
        (cd packages/python && python3 -m flit_core.wheel >/dev/null) &&
        pip install --no-index --no-deps --no-compile --target python packages/python/dist/*.whl &&
        cp -R "$sources"/client/typescript/{package.json,tsconfig.json,build.js,README.md,LICENSE-*,src} packages/typescript &&
        ln -s "$cache/clients-node/node_modules" packages/typescript &&
        (cd packages/typescript && prints '*.tgz' npm pack --silent --foreground-scripts) &&
        echo '{"type": "module"}' >package.json &&
        npm install --silent --offline --no-audit --no-fund ./packages/typescript/*.tgz &&
        cp "$sources"/client/typescript/examples/*.ts "$sources"/tests/clients/{drivers/driver.ts,node/*.ts} programs &&
        cp -R "$sources"/tests/clients/examples-0.8/typescript programs/0.8 &&
        awk '/^```/ { is_code = /^```ts/; next } is_code' "$sources/docs/applications/typescript.md" >programs/page.ts &&
        tsc --strict --target es2022 --module nodenext --skipLibCheck --types node \
            --typeRoots "$cache/clients-node/node_modules/@types" --rootDir programs --outDir build programs/{,0.8/}*.ts
}

# Sets `libraries` to a directory in which the present sources are installed.
need_libraries() {
    need_dependencies
    cached clients-libraries install_libraries "$(fingerprint client/python/{pyproject.toml,raftkv/{,*/}*.py} \
        client/typescript/{*.json,build.js,README.md,LICENSE-*,src/*.ts,examples/*.ts} tests/clients/{drivers/driver.ts,node/*.ts} \
        tests/clients/examples-0.8/typescript/*.ts docs/applications/typescript.md)"
    # shellcheck disable=SC2034
    libraries=$cache/clients-libraries
}
