// Succeeds if the libclang in its argument finds clang's own headers. deploy/prerequisites.sh runs it.
//
// Like bindgen, it loads the library at run time. It declares the functions itself, because their header may be missing too.

#include <cstring>
#include <dlfcn.h>

struct UnsavedFile {
  const char *name;
  const char *contents;
  unsigned long length;
};

using CreateIndex = void *(int exclude_precompiled, int print_diagnostics);
using Parse = void *(void *index, const char *file, const char *const *arguments, int argument_count,
                     UnsavedFile *unsaved, unsigned unsaved_count, unsigned options);
using CountDiagnostics = unsigned(void *unit);

int main(int argc, char **argv) {
  void *library = argc == 2 ? dlopen(argv[1], RTLD_LAZY) : nullptr;
  if (!library) return 1;

  auto create_index = reinterpret_cast<CreateIndex *>(dlsym(library, "clang_createIndex"));
  auto parse = reinterpret_cast<Parse *>(dlsym(library, "clang_parseTranslationUnit"));
  auto count_diagnostics = reinterpret_cast<CountDiagnostics *>(dlsym(library, "clang_getNumDiagnostics"));
  if (!create_index || !parse || !count_diagnostics) return 1;

  // RocksDB's C API includes this header, which comes with the compiler and not with libc.
  const char *source = "#include <stdbool.h>\n";
  UnsavedFile file = {"probe.c", source, std::strlen(source)};
  void *unit = parse(create_index(0, 0), file.name, nullptr, 0, &file, 1, 0);
  return unit && count_diagnostics(unit) == 0 ? 0 : 1;
}
