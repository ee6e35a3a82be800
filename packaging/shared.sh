# shellcheck shell=bash
# Definitions that the scripts of this folder read.

packaging=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
repository=$(dirname "$packaging")
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$repository/Cargo.toml")
# shellcheck disable=SC2034
{
  default_out=${CARGO_TARGET_DIR:-$repository/target}/packages
  # Debian sorts 1.0~rc1 before 1.0, as Cargo does with 1.0-rc1.
  deb_version=${version/-/\~}
  chart_file=flaredb-$version-helm.tgz
  # The user and group of the image. The Helm chart and the operator have the same number.
  image_user=65532
}

say() { echo "packaging: $*" >&2; }

fail() {
  say "$*"
  exit 1
}

# Sets the architecture and the names of its packages. $1 is a machine as `uname -m` prints it.
# shellcheck disable=SC2034
name_packages() {
  # Debian and OCI use the same names for these two architectures.
  case "$1" in
    x86_64) architecture=amd64 ;;
    aarch64) architecture=arm64 ;;
    *) fail "packages exist for x86_64 and aarch64, not for $1" ;;
  esac

  tarball_name=flaredb-$version-linux-$1
  # The file has Cargo's version, because GitHub renames a file with Debian's '~', which would break SHA256SUMS.
  deb_file=flaredb_${version}_$architecture.deb
  oci_file=flaredb-$version-oci-$architecture.tar
}

name_packages "$(uname -m)"

# Fails unless the binary $1 runs here and has the version of Cargo.toml.
check_version() {
  local reported
  reported=$("$1" -V | awk 'NR == 1 { print $2 }') || fail "$1 does not run on this machine"
  [ "$reported" = "$version" ] || fail "$1 has the version $reported, but Cargo.toml has $version"
}

# Installs missing tools when run by root, and names them otherwise.
# Each argument is COMMAND=DEBIAN_PACKAGE or /FILE=DEBIAN_PACKAGE.
need_packages() {
  local pair missing=()
  for pair in "$@"; do
    case "$pair" in
      /*) [ -e "${pair%%=*}" ] || missing+=("${pair#*=}") ;;
      *) command -v "${pair%%=*}" >/dev/null || missing+=("${pair#*=}") ;;
    esac
  done
  [ ${#missing[@]} -eq 0 ] && return
  if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
    fail "system packages are missing; on Debian or Ubuntu: sudo apt-get install ${missing[*]}"
  fi
  say "installing missing system packages: ${missing[*]}"
  apt-get update -qq >&2
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >&2
}
