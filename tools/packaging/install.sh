#!/bin/sh
# Installs one release of Orca on Linux or macOS. Run it with --help for the options.
# The braces make the shell read the whole script before it runs anything, so a truncated download has no effect.
{
  set -eu

  # tools/packaging/seal fills these in.
  release_url=''
  checksums=''

  usage() {
    cat <<'TEXT'
usage: install.sh [--prefix DIRECTORY] [--from URL_OR_DIRECTORY] [--no-server-binaries]

  --prefix              Where to install. Default: /usr/local for root, and otherwise ~/.local
  --from                Where the tarballs are. Default: next to this script, or else the published release
  --no-server-binaries  Omit the Linux binaries that `orca node add` uploads to servers
TEXT
  }

  say() { printf 'install.sh: %s\n' "$*" >&2; }
  has() { command -v "$1" >/dev/null 2>&1; }
  fail() {
    say "$*"
    exit 1
  }

  parse_options() {
    prefix='' from='' servers='linux-x86_64 linux-aarch64'
    while [ $# -gt 0 ]; do
      case $1 in
        --prefix) prefix=${2:?--prefix needs a directory} && shift ;;
        --from) from=${2:?--from needs a URL or a directory} && shift ;;
        --no-server-binaries) servers='' ;;
        -h | --help) usage && exit ;;
        *) fail "unknown option $1; see --help" ;;
      esac
      shift
    done

    if [ -z "$prefix" ]; then
      if [ "$(id -u)" = 0 ]; then prefix=/usr/local; else prefix=$HOME/.local; fi
    fi
  }

  # Prints the name of the tarball for a platform, if the release has one.
  tarball_for() { printf '%s\n' "$checksums" | sed -n "s/^[0-9a-f]*  \(orca-.*-$1\.tar\.gz\)\$/\1/p"; }

  find_release() {
    [ -n "$checksums" ] || fail "this is the template; use the install.sh of a release, which 'make dist' writes"
    platform=$(uname -s | tr '[:upper:]' '[:lower:]')-$(uname -m | sed 's/^arm64$/aarch64/')
    own=$(tarball_for "$platform")
    [ -n "$own" ] || fail "this release has no build for $platform"

    if [ -z "$from" ]; then
      if [ -f "$0" ] && [ -f "$(dirname "$0")/$own" ]; then from=$(dirname "$0"); else from=$release_url; fi
    fi
    [ -n "$from" ] || fail "cannot find $own; name its directory or URL with --from"
  }

  # fetch SOURCE FILE
  fetch() {
    if [ "${1#*://}" = "$1" ]; then
      cp "$1" "$2"
    elif has curl; then
      curl -fsSL --retry 3 --connect-timeout 30 --speed-time 60 -o "$2" "$1"
    elif has wget; then
      wget -q -T 60 -O "$2" "$1"
    else
      fail "cannot download $1; install curl or wget"
    fi
  }

  sha256() {
    if has sha256sum; then sha256sum; else shasum -a 256; fi
  }

  # Fetches and verifies the tarball for a platform, and unpacks it into $work/PLATFORM.
  unpack() {
    name=$(tarball_for "$1")
    say "fetching $name"
    fetch "${from%/}/$name" "$work/tarball" || fail "cannot fetch $name from $from; nothing was installed"

    sum=$(sha256 <"$work/tarball") || fail "cannot verify $name; install sha256sum or shasum"
    printf '%s\n' "$checksums" | grep -qxF "${sum%% *}  $name" ||
      fail "$name from $from has the wrong checksum, so it is damaged or was changed; nothing was installed"

    (cd "$work" && tar -xozf tarball && mv "${name%.tar.gz}" "$1")
  }

  # Collects everything to install in $tree.
  prepare() {
    tree=$work/$platform
    unpack "$platform"
    version=$("$tree/bin/orca" --version) || fail "the binary for $platform does not run here; nothing was installed"

    # The unit names /usr/local/bin/orca.
    [ "$prefix" = /usr/local ] || rm -rf "$tree/lib/systemd"

    mkdir -p "$tree/lib/orca"
    for server in $servers; do
      if [ "$server" = "$platform" ]; then
        ln -s ../../bin/orca "$tree/lib/orca/orca-$server"
      elif [ -n "$(tarball_for "$server")" ]; then
        unpack "$server"
        mv "$work/$server/bin/orca" "$tree/lib/orca/orca-$server"
        mv "$work/$server/share/doc/orca/third-party-notices.txt" "$tree/share/doc/orca/third-party-notices-$server.txt"
      else
        say "this release has no server binary for $server"
      fi
    done
  }

  # Copies every file next to its destination before it renames the first, so a full disk changes nothing. A running
  # daemon keeps its old file.
  install_files() {
    (cd "$tree" && find . ! -type d ! -path ./bin/orca && echo ./bin/orca) >"$work/files"
    while read -r file; do
      { mkdir -p "$prefix/${file%/*}" && cp -RP "$tree/$file" "$prefix/$file.new$$"; } ||
        fail "cannot write $prefix/${file#./}; nothing was installed"
    done <"$work/files"

    trap '' HUP INT TERM
    while read -r file; do mv -f "$prefix/$file.new$$" "$prefix/$file"; done <"$work/files"
    rm "$work/files"

    # `orca node add` must not upload the binary of an earlier release.
    for file in "$prefix"/lib/orca/orca-linux-*; do
      [ -e "$tree/lib/orca/${file##*/}" ] || rm -f "$file"
    done
  }

  clean_up() {
    if [ -f "$work/files" ]; then
      while read -r file; do rm -f "$prefix/$file.new$$" 2>/dev/null || true; done <"$work/files"
    fi
    rm -rf "$work"
  }

  parse_options "$@"
  find_release

  # /tmp may be small, or forbid programs.
  umask 022
  work=$(mkdir -p "$prefix" && mktemp -d "$prefix/.orca-install.XXXXXX") ||
    fail "cannot write to $prefix; use sudo, or choose another directory with --prefix"
  trap clean_up EXIT
  trap 'exit 1' HUP INT TERM
  prefix=$(CDPATH='' cd "$prefix" && pwd)

  prepare
  install_files

  say "installed $version as $prefix/bin/orca"
  [ "$(command -v orca)" = "$prefix/bin/orca" ] || say "put $prefix/bin at the start of your PATH"
  say "to set up servers, run: orca node add USER@HOST..."
}
