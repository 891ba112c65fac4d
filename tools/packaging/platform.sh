# The platforms of a release. Sourced by the scripts in this directory.
# shellcheck shell=bash disable=SC2034
HOST_PLATFORM=linux-$(uname -m)

# select_platform PLATFORM: sets the variables that describe it. `sysroot` is the root of its libseccomp-dev package.
select_platform() {
  platform=$1 system=${1%-*} machine=${1#*-}
  case $platform in
    linux-x86_64 | linux-aarch64) target=$machine-unknown-linux-gnu features=() ;;
    darwin-x86_64 | darwin-aarch64) target=$machine-apple-darwin features=(--no-default-features) ;;
    *)
      echo "orca: unknown platform '$platform': expected linux-x86_64, linux-aarch64, darwin-x86_64 or darwin-aarch64" >&2
      exit 2
      ;;
  esac

  debian_architecture=amd64
  [ "$machine" = x86_64 ] || debian_architecture=arm64

  sysroot=
  [ "$platform" = "$HOST_PLATFORM" ] || sysroot=$(realpath -m "${BASH_SOURCE[0]%/*}/../../target/sysroot/$platform")
}
