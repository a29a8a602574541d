/* Makes an instrumented server write its profile. The server ends with `_exit`, which runs no exit handler. */
int __llvm_profile_write_file(void);
_Noreturn void __real__exit(int status);

_Noreturn void __wrap__exit(int status) {
  __llvm_profile_write_file();
  __real__exit(status);
}
