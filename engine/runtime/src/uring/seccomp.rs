//! Makes system calls fail, so that tests meet the refusals of a container or a service manager.

#![expect(unsafe_code, reason = "std has no prctl")]

use std::io;

/// Installs a seccomp filter that fails one system call with the error number `error`, on this
/// thread and in the threads and processes that it starts.
pub(crate) fn deny_syscall(call: libc::c_long, error: i32) {
    let step = |code: u32, k: u32, jf: u8| libc::sock_filter {
        code: u16::try_from(code).expect("an operation has 16 bits"),
        jt: 0,
        jf,
        k,
    };
    let call = u32::try_from(call).expect("the number of a system call is small");
    let mut steps = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ, call, 1),
        step(
            libc::BPF_RET,
            libc::SECCOMP_RET_ERRNO | error.cast_unsigned(),
            0,
        ),
        step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
    ];
    let program = libc::sock_fprog {
        len: 4,
        filter: steps.as_mut_ptr(),
    };
    // SAFETY: no pointers are passed.
    let result = unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64) };
    assert_eq!(result, 0, "{}", io::Error::last_os_error());
    let mode = u64::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: `program` and its instructions are valid for reads during the call.
    let result = unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) };
    assert_eq!(result, 0, "{}", io::Error::last_os_error());
}
