//! Faults that modify the real module's output after a call.
//!
//! Each function takes the rule's action, the module's return code and the output pointer, and
//! returns the code that the caller will see.

use cryptoki_sys::{
    CK_BYTE, CK_RV, CK_TOKEN_INFO, CK_ULONG, CKF_CLOCK_ON_TOKEN, CKF_TOKEN_INITIALIZED,
    CKR_BUFFER_TOO_SMALL, CKR_OK,
};
use shim_faults::FaultAction;

/// Flips a bit in the first byte of a signature, which stays well-formed.
///
/// # Safety
/// The pointer must be that of a `C_Sign` that returned `code`.
pub(crate) unsafe fn signature(
    _action: &FaultAction,
    code: CK_RV,
    signature: *mut CK_BYTE,
) -> CK_RV {
    if code == CKR_OK && !signature.is_null() {
        // SAFETY: a `C_Sign` that succeeded has written the signature here, and nothing else uses
        // the buffer of the caller until `C_Sign` returns.
        unsafe { *signature ^= 1 };
    }
    code
}

/// Sets a flag or the clock of a token.
///
/// # Safety
/// The pointer must be that of a `C_GetTokenInfo` that returned `code`.
pub(crate) unsafe fn token(action: &FaultAction, code: CK_RV, token: *mut CK_TOKEN_INFO) -> CK_RV {
    if code != CKR_OK {
        return code;
    }
    // SAFETY: a `C_GetTokenInfo` that succeeded has written the whole structure here.
    let token = unsafe { &mut *token };
    if let FaultAction::TokenFlag(flag) = action {
        token.flags |= flag.0;
    } else if token.flags & CKF_TOKEN_INITIALIZED != 0 {
        token.flags |= CKF_CLOCK_ON_TOKEN;
        token.utcTime = *b"02:31:28        ";
    }
    code
}

/// Returns an empty list of slots or objects, which fits into any buffer.
///
/// # Safety
/// The pointer must be that of a `C_GetSlotList` or `C_FindObjects` that returned `code`.
pub(crate) unsafe fn list(_action: &FaultAction, code: CK_RV, count: *mut CK_ULONG) -> CK_RV {
    if !matches!(code, CKR_OK | CKR_BUFFER_TOO_SMALL) {
        return code;
    }
    // SAFETY: with either code, the function has written the length of the list here.
    unsafe { count.write(0) };
    CKR_OK
}
