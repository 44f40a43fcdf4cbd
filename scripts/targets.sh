#!/usr/bin/env bash
# Builds for another target on x86_64 Linux, without optimisation: scripts/targets.sh arm|musl|macos
#   arm    the server, which then runs under qemu beside native nodes (scripts/mixed-ring.py)
#   musl   the server as a static binary, which then runs beside native nodes too
#   macos  the client library, which is only compiled
# MEMRING_BIN names another native binary.
set -euo pipefail
cd "$(dirname "$0")/.."
if [[ ! $* =~ ^(arm|musl|macos)$ ]]; then
  echo "targets: name one of arm, musl and macos" >&2
  exit 2
fi
if [ "$(uname -m)" != x86_64 ]; then
  echo "SKIPPED: builds for other targets need an x86_64 machine"
  exit
fi

scripts/install-tools.sh "$1"
tools=$(realpath .tools)
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
rust_source=$(rustc --print sysroot)/lib/rustlib/src/rust

# build TARGET PACKAGE ARGUMENT…: the standard library is built from source, so that one component serves all targets.
# RUSTC_BOOTSTRAP stands in for a nightly toolchain.
build() {
  RUSTC_BOOTSTRAP=1 CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off \
    cargo rustc --locked --release -Zbuild-std=std,panic_abort --target-dir "$target/cross" --target "$1" --package "${@:2}"
}

# build_unwinder FOLDER: the standard library for musl links LLVM's libunwind, which cargo does not build.
build_unwinder() (
  source=$rust_source/src/llvm-project/libunwind
  flags=(-c -w -funwind-tables -DNDEBUG -D_LIBUNWIND_IS_NATIVE_ONLY -I "$source/include")

  mkdir -p "$1"
  cd "$1"
  musl-gcc "${flags[@]}" -fexceptions "$source"/src/UnwindLevel1*.c "$source"/src/*.S
  musl-gcc "${flags[@]}" -fno-exceptions -fno-rtti "$source/src/libunwind.cpp"
  ar rcs libunwind.a ./*.o
)

if [[ $1 != macos && -z ${MEMRING_BIN:-} ]]; then
  make --silent build
fi
mixed_ring=(env -u MEMRING_BIN python3 -uB scripts/mixed-ring.py "${MEMRING_BIN:-$target/quick/memring}")

case $1 in
  arm)
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    build aarch64-unknown-linux-gnu memring --bin memring
    program=(qemu-aarch64 -U LD_PRELOAD -cpu neoverse-n1 -L /usr/aarch64-linux-gnu
      "$target/cross/aarch64-unknown-linux-gnu/release/memring")

    options=$(_RJEM_MALLOC_CONF=stats_print:true "${program[@]}" --version 2>&1)
    if [[ $options != *"opt.oversize_threshold: "[1-9]* ]]; then
      echo "targets: jemalloc ignores the oversize_threshold of support/allocator/src/lib.rs" >&2
      exit 1
    fi

    # Unoptimised and emulated, a node answers so late that the others count it as failed. So all their clocks run slowly.
    FAKETIME_DONT_FAKE_MONOTONIC=0 faketime -m -f "+0 x0.03" "${mixed_ring[@]}" "${program[@]}"
    ;;
  musl)
    build_unwinder "$target/cross/unwinder"
    export CARGO_TARGET_X86_64_UNKNOWN_LINUX_MUSL_LINKER=musl-gcc
    # musl-gcc brings the C library, and cannot link a static binary that is position-independent.
    # jemalloc calls __popcountdi2, which only the prebuilt standard library and libgcc have.
    CARGO_ENCODED_RUSTFLAGS=$'-Clink-self-contained=no\x1f-Crelocation-model=static\x1f'"-L$target/cross/unwinder" \
      build x86_64-unknown-linux-musl memring --bin memring -- -Clink-arg=-lgcc
    binary=$target/cross/x86_64-unknown-linux-musl/release/memring

    headers=$(readelf --program-headers --dynamic "$binary")
    if [[ $headers =~ INTERP|NEEDED ]]; then
      echo "targets: $binary is not static" >&2
      exit 1
    fi

    "${mixed_ring[@]}" "$binary"
    ;;
  macos)
    # ring has C code, and Zig's compiler brings the headers of macOS. It has its own names for targets.
    export CC_aarch64_apple_darwin="$tools/zig/bin/zig cc" CFLAGS_aarch64_apple_darwin=--target=aarch64-macos
    export AR_aarch64_apple_darwin="$tools/zig/bin/zig ar" ZIG_GLOBAL_CACHE_DIR=$target/cross/zig
    build aarch64-apple-darwin memring-client --lib
    ;;
esac
