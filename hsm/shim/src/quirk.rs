//! Habits of real tokens: they refuse or change a call because of its arguments.
//!
//! Each function gets the action of the rule and the arguments, which it may replace. It returns a
//! code if the device does not get the call.

use std::ffi::CString;
use std::slice;

use cryptoki_sys::{
    CK_ATTRIBUTE, CK_ATTRIBUTE_PTR, CK_C_INITIALIZE_ARGS, CK_FLAGS, CK_GCM_PARAMS, CK_KEY_TYPE,
    CK_MECHANISM_PTR, CK_RV, CK_ULONG, CK_VOID_PTR, CKA_KEY_TYPE, CKF_RW_SESSION, CKM_AES_GCM,
    CKR_MECHANISM_PARAM_INVALID,
};
use shim_faults::FaultAction;

/// Passes text to the module, as NSS needs it to find its database.
///
/// # Safety
/// The pointer must be that of a `C_Initialize`.
pub(crate) unsafe fn initialize(
    action: &FaultAction,
    arguments: &mut CK_VOID_PTR,
) -> Option<CK_RV> {
    let FaultAction::InitializeWith(text) = action else {
        return None;
    };
    // SAFETY: the argument is NULL or such a structure.
    let given = unsafe { arguments.cast::<CK_C_INITIALIZE_ARGS>().as_ref() };
    let mut with = given.copied().unwrap_or_default();
    // Leaked, because the module may keep both.
    with.pReserved = CString::new(text.as_str())
        .unwrap_or_default()
        .into_raw()
        .cast();
    *arguments = Box::into_raw(Box::new(with)).cast();
    None
}

/// Refuses sessions of one kind.
///
/// # Safety
/// It needs nothing, and is like the others for the macro that calls them.
pub(crate) unsafe fn session(action: &FaultAction, flags: &CK_FLAGS) -> Option<CK_RV> {
    let read_write = *flags & CKF_RW_SESSION != 0;
    if let FaultAction::RefuseReadOnly(code) = action
        && !read_write
    {
        return Some(code.0);
    }
    if let FaultAction::RefuseReadWrite(code) = action
        && read_write
    {
        return Some(code.0);
    }
    None
}

/// Ignores the type of a key in a search, or refuses a type that the token does not have.
///
/// # Safety
/// The pointer must be that of a template with this number of attributes.
pub(crate) unsafe fn search(
    action: &FaultAction,
    template: &mut CK_ATTRIBUTE_PTR,
    count: &mut CK_ULONG,
) -> Option<CK_RV> {
    let length = usize::try_from(*count).unwrap_or_default();
    if template.is_null() || length == 0 {
        return None;
    }
    // SAFETY: the caller guarantees it.
    let attributes = unsafe { slice::from_raw_parts(*template, length) };
    let is_type = |attribute: &&CK_ATTRIBUTE| attribute.type_ == CKA_KEY_TYPE;
    if let FaultAction::RefuseKeyType(key_type, code) = action {
        let queries = attributes.iter().find(is_type)?;
        // SAFETY: the value of this attribute is a `CK_KEY_TYPE`.
        let queries = unsafe { queries.pValue.cast::<CK_KEY_TYPE>().read_unaligned() };
        return (queries == key_type.0).then_some(code.0);
    }
    if *action == FaultAction::IgnoreKeyType {
        let others = attributes.iter().filter(|it| !is_type(it)).copied();
        // Leaked, because the device may read it until the search ends.
        let others = Box::leak(others.collect::<Vec<_>>().into_boxed_slice());
        *count = others.len().try_into().unwrap_or_default();
        *template = others.as_mut_ptr();
    }
    None
}

/// Accepts only an initialization vector of zeros, and replaces it as a token does that generates it.
///
/// # Safety
/// The pointer must be that of a mechanism for `C_EncryptInit`.
pub(crate) unsafe fn vector(
    action: &FaultAction,
    mechanism: &mut CK_MECHANISM_PTR,
) -> Option<CK_RV> {
    // SAFETY: the caller guarantees it.
    let mechanism = unsafe { mechanism.as_ref() }?;
    if *action != FaultAction::GenerateVector || mechanism.mechanism != CKM_AES_GCM {
        return None;
    }
    // SAFETY: the parameter of this mechanism is a `CK_GCM_PARAMS`.
    let params = unsafe { mechanism.pParameter.cast::<CK_GCM_PARAMS>().as_ref() }?;
    let length = usize::try_from(params.ulIvLen).unwrap_or_default();
    // SAFETY: the vector has this length.
    let vector = unsafe { slice::from_raw_parts_mut(params.pIv, length) };
    if vector.iter().any(|byte| *byte != 0) {
        return Some(CKR_MECHANISM_PARAM_INVALID);
    }
    vector.fill(0x5a);
    None
}
