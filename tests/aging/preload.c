/* Preloaded into a node under test, to let days pass at once and to count its heap. Needs Linux on x86-64.
   aged.py writes the files and variables that control it. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <link.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { PAGE_BYTES = 4096, JUMP_BYTES = 16, CALL_BYTES = 5 };

static const volatile int64_t *skipped_s;
static int64_t *heap_bytes;

static int64_t *map_number(const char *variable) {
    int file = open(getenv(variable), O_RDWR);
    void *mapped = mmap(NULL, sizeof(int64_t), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
    return mapped;
}

/* Writes `mov rax, target; jump rax` to this process's own read-only code. */
static void write_jump(void *at, void *target) {
    uint8_t code[12] = {0x48, 0xb8, [10] = 0xff, 0xe0};
    memcpy(code + 2, &target, sizeof target);
    int memory = open("/proc/self/mem", O_RDWR);
    if (pwrite(memory, code, sizeof code, (off_t)at) != sizeof code) abort();
    close(memory);
}

/* The uptime moves with the time of day, as after a suspend, so the skipped time counts as running time. */
static int aged_clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE || clock == CLOCK_BOOTTIME) now->tv_sec += *skipped_s;
    return result;
}

/* The size of each block, by its address. The table is shared memory, which the node does not count as its own. */
#define SIZE_SLOTS (1UL << 33)
static uint32_t *sizes;

static uint32_t *size_of(void *block) { return &sizes[(uintptr_t)block / 8 % SIZE_SLOTS]; }

static void *count(void *block, size_t bytes) {
    *size_of(block) = bytes;
    __atomic_add_fetch(heap_bytes, bytes, __ATOMIC_RELAXED);
    return block;
}

static void *uncount(void *block) {
    __atomic_sub_fetch(heap_bytes, *size_of(block), __ATOMIC_RELAXED);
    return block;
}

#define ALLOCATES(name, unit_bytes) \
    static void *(*name)(size_t, size_t); \
    static void *counted_##name(size_t size, size_t align) { return count(name(size, align), size * unit_bytes); }
#define RESIZES(name) \
    static void *(*name)(void *, size_t, size_t); \
    static void *counted_##name(void *block, size_t size, size_t align) { \
        return count(name(uncount(block), size, align), size); \
    }
#define FREES(name) \
    static void (*name)(void *); \
    static void counted_##name(void *block) { name(uncount(block)); }

ALLOCATES(mi_malloc, 1)
ALLOCATES(mi_zalloc, 1)
ALLOCATES(mi_malloc_aligned, 1)
ALLOCATES(mi_zalloc_aligned, 1)
ALLOCATES(mi_wmalloc_small, 8)
ALLOCATES(mi_wzalloc_small, 8)
RESIZES(mi_realloc)
RESIZES(mi_realloc_aligned)
FREES(mi_free)
FREES(mi_free_small_nonnull)

#define HOOK(name) {"OFFSET_" #name, (void **)&name, counted_##name}
static const struct hook {
    const char *variable;
    void **original;
    void *wrapper;
} HOOKS[] = {
    HOOK(mi_malloc), HOOK(mi_zalloc), HOOK(mi_malloc_aligned), HOOK(mi_zalloc_aligned), HOOK(mi_wmalloc_small),
    HOOK(mi_wzalloc_small), HOOK(mi_realloc), HOOK(mi_realloc_aligned), HOOK(mi_free), HOOK(mi_free_small_nonnull),
};
enum { HOOK_COUNT = sizeof HOOKS / sizeof *HOOKS };

/* Whether this is the opcode of a call, jump or conditional jump with a 32-bit displacement. */
static int is_branch(const uint8_t *at) { return *at == 0xe8 || *at == 0xe9 || (at[-1] == 0x0f && *at >> 4 == 8); }

/* The allocator is linked statically, after the Rust code, so the calls in that code are rewritten. They go through a
   page of jumps next to the program, because this library is out of a displacement's range. */
static int hook_allocator(struct dl_phdr_info *program, size_t size, void *unused) {
    uint8_t *base = (uint8_t *)program->dlpi_addr;
    int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE;
    uint8_t *jumps = mmap(base - PAGE_BYTES, PAGE_BYTES, PROT_READ | PROT_EXEC, flags, -1, 0);
    for (int hook = 0; hook < HOOK_COUNT; hook++) {
        *HOOKS[hook].original = base + strtol(getenv(HOOKS[hook].variable), NULL, 16);
        write_jump(jumps + hook * JUMP_BYTES, HOOKS[hook].wrapper);
    }
    const ElfW(Phdr) *code = program->dlpi_phdr;
    while (code->p_type != PT_LOAD || !(code->p_flags & PF_X)) code++;
    if (mprotect(base + (code->p_vaddr & -PAGE_BYTES), code->p_memsz, PROT_READ | PROT_WRITE | PROT_EXEC)) abort();
    uint8_t *end = base + strtol(getenv("OFFSET_OF_ALLOCATOR"), NULL, 16);
    for (uint8_t *at = base + code->p_vaddr + 1; at < end; at++) {
        if (!is_branch(at)) continue;
        int32_t *displacement = (int32_t *)(at + 1);
        for (int hook = 0; hook < HOOK_COUNT; hook++) {
            if (at + CALL_BYTES + *displacement != *HOOKS[hook].original) continue;
            *displacement = jumps + hook * JUMP_BYTES - (at + CALL_BYTES);
        }
    }
    return 1; /* The program comes first, so skip the libraries. */
}

__attribute__((constructor)) static void install(void) {
    skipped_s = map_number("SKIPPED_FILE");
    /* The node reads its uptime from the vDSO, without the C library. */
    void *vdso = dlopen("linux-vdso.so.1", RTLD_LAZY | RTLD_NOLOAD);
    write_jump(dlsym(vdso, "__vdso_clock_gettime"), aged_clock_gettime);
    if (!getenv("HEAP_FILE")) return;
    heap_bytes = map_number("HEAP_FILE");
    *heap_bytes = 0;
    int flags = MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE;
    sizes = mmap(NULL, SIZE_SLOTS * sizeof *sizes, PROT_READ | PROT_WRITE, flags, -1, 0);
    if (sizes == MAP_FAILED) abort();
    dl_iterate_phdr(hook_allocator, NULL);
}
