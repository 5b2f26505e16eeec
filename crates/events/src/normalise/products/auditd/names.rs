//! Names for the numbers in audit records, from Linux's and libaudit's headers.

/// The types of records that programs write, from 1100 on.
const USER_TYPES: &str = "USER_AUTH USER_ACCT USER_MGMT CRED_ACQ CRED_DISP USER_START USER_END USER_AVC USER_CHAUTHTOK \
    USER_ERR CRED_REFR USYS_CONFIG USER_LOGIN USER_LOGOUT ADD_USER DEL_USER ADD_GROUP DEL_GROUP DAC_CHECK CHGRP_ID \
    TEST TRUSTED_APP USER_SELINUX_ERR USER_CMD USER_TTY CHUSER_ID GRP_AUTH SYSTEM_BOOT SYSTEM_SHUTDOWN SYSTEM_RUNLEVEL \
    SERVICE_START SERVICE_STOP GRP_MGMT";
const USER_TYPE_FIRST: usize = 1100;
const KERNEL_TYPES: [(usize, &str); 19] = [
    (1006, "LOGIN"),
    (1300, "SYSCALL"),
    (1302, "PATH"),
    (1305, "CONFIG_CHANGE"),
    (1306, "SOCKADDR"),
    (1307, "CWD"),
    (1309, "EXECVE"),
    (1319, "TTY"),
    (1320, "EOE"),
    (1321, "BPRM_FCAPS"),
    (1325, "NETFILTER_CFG"),
    (1326, "SECCOMP"),
    (1327, "PROCTITLE"),
    (1330, "KERN_MODULE"),
    (1334, "BPF"),
    (1400, "AVC"),
    (1404, "MAC_STATUS"),
    (1700, "ANOM_PROMISCUOUS"),
    (1701, "ANOM_ABEND"),
];
/// The system calls that rules ask for, with their numbers on x86-64 and on AArch64, which lacks some.
const SYSCALLS: [(&str, &str, &str); 20] = [
    ("bind", "49", "200"),
    ("bpf", "321", "280"),
    ("connect", "42", "203"),
    ("delete_module", "176", "106"),
    ("execve", "59", "221"),
    ("execveat", "322", "281"),
    ("finit_module", "313", "273"),
    ("init_module", "175", "105"),
    ("kill", "62", "129"),
    ("memfd_create", "319", "279"),
    ("mknod", "133", ""),
    ("mknodat", "259", "33"),
    ("mount", "165", "40"),
    ("open", "2", ""),
    ("openat", "257", "56"),
    ("personality", "135", "92"),
    ("ptrace", "101", "117"),
    ("socket", "41", "198"),
    ("sysinfo", "99", "179"),
    ("syslog", "103", "116"),
];

/// Returns the name of a type that the kernel writes as `1309`, and journald as `AUDIT1309`. Other types stay.
pub(super) fn record_type_name(kind: &str) -> &str {
    let Ok(number) = kind.trim_start_matches("AUDIT").parse::<usize>() else { return kind };
    let kernel_name = KERNEL_TYPES.iter().find(|(type_number, _)| *type_number == number).map(|(_, name)| *name);
    kernel_name.or_else(|| USER_TYPES.split(' ').nth(number.checked_sub(USER_TYPE_FIRST)?)).unwrap_or(kind)
}

pub(super) fn syscall_name(arch: &str, number: &str) -> Option<&'static str> {
    let syscall = SYSCALLS.iter().find(|(_, x86_64, aarch64)| match arch {
        "c000003e" => *x86_64 == number,
        "c00000b7" => *aarch64 == number,
        _ => false,
    });
    syscall.map(|(name, ..)| *name)
}
