# shellcheck shell=bash
# Definitions that the scripts `build` and `test` both read.

packaging=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
repository=$(dirname "$packaging")
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$repository/Cargo.toml")
# shellcheck disable=SC2034
{
  default_out=${CARGO_TARGET_DIR:-$repository/target}/packages
  # Debian sorts 1.0~rc1 before 1.0, as Cargo does with 1.0-rc1.
  deb_version=${version/-/\~}
  tarball_name=flaredb-$version-linux-$(uname -m)
  # Debian and OCI use the same names for these two architectures.
  architecture=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
  deb_file=flaredb_${deb_version}_$architecture.deb
  oci_file=flaredb-$version-oci-$architecture.tar
  chart_file=flaredb-$version-helm.tgz
  # The user and group of the image. The Helm chart has the same number.
  image_user=65532
}

say() { echo "packaging: $*" >&2; }

fail() {
  say "$*"
  exit 1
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
