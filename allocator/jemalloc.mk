# Shortens the build of jemalloc for `make run` and the tests to a fifth. .cargo/config.toml has make read this file first.
#
# jemalloc compiles each of its 69 files three times, mostly parsing the same headers: for a list of its private symbols, for
# libjemalloc.a, and for libjemalloc_pic.a. Only the last is linked, and here it is compiled as one file. That is correct as long as
# no two files have a static variable of the same name; check it when jemalloc is updated. Level 3, which the profile `dist` uses,
# builds jemalloc unchanged.
ifeq ($(CARGO_PKG_NAME)-$(OPT_LEVEL),tikv-jemalloc-sys-1)

override C_SYM_OBJS :=
override C_SYMS :=
override C_OBJS :=
override C_PIC_OBJS := src/all.pic.o
# jemalloc unrolls loops at every level, which takes a tenth of the time to compile it.
override EXTRA_CFLAGS := -fno-unroll-loops

# A pattern, because jemalloc names its sources by absolute paths if the target folder is behind a symbolic link.
%/all.c:
	printf '#include "%s"\n' $(abspath $(C_SRCS)) >$@

endif
