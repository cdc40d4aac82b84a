# Every `run` reads this file first. README.md describes the variables.
cd "$(dirname "${BASH_SOURCE[0]}")"
: "${CONTACT:?must hold the address of a node}"
export DATACENTER=${DATACENTER:-dc1} REPLICAS=${REPLICAS:-3}
export INSTALLS=${INSTALLS:-$(cd ../.. && pwd)/target/applications}

# install_python NAME: installs NAME/requirements.txt into $INSTALLS/NAME, unless these versions are there.
install_python() {
    local work=$INSTALLS/$1
    cmp -s "$1/requirements.txt" "$work/requirements.txt" && return
    python3 -m venv --clear "$work"
    "$work/bin/pip" install --quiet --disable-pip-version-check --prefer-binary --no-compile \
        --requirement "$1/requirements.txt"
    cp "$1/requirements.txt" "$work/"
}

# install_java NAME: copies the dependencies of NAME/pom.xml into $INSTALLS/NAME/lib, unless these versions are there.
install_java() {
    local work=$INSTALLS/$1
    cmp -s "$1/pom.xml" "$work/installed.xml" && return
    rm -rf "$work/lib" && mkdir -p "$work" && cp "$1/pom.xml" "$work/"
    mvn --quiet --batch-mode --file "$work/pom.xml" -Dmaven.repo.local="$INSTALLS/maven" -DoutputDirectory=lib \
        org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies
    cp "$1/pom.xml" "$work/installed.xml"
}
