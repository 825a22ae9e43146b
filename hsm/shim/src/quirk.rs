//! Imitates the quirks of real tokens, which refuse or reinterpret certain arguments.
//!
//! Each function takes the rule's action and the call's arguments, which it can modify. Returning a
//! code fails the call without forwarding it.

use std::ffi::CString;
use std::slice;

use cryptoki_sys::{
    CK_ATTRIBUTE, CK_ATTRIBUTE_PTR, CK_BBOOL, CK_C_INITIALIZE_ARGS, CK_FALSE, CK_FLAGS,
    CK_GCM_PARAMS, CK_KEY_TYPE, CK_MECHANISM_PTR, CK_RV, CK_ULONG, CK_VOID_PTR, CKA_KEY_TYPE,
    CKA_PRIVATE, CKF_RW_SESSION, CKM_AES_GCM, CKR_ATTRIBUTE_VALUE_INVALID,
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

    // SAFETY: the argument is NULL or points to a `CK_C_INITIALIZE_ARGS`.
    let original = unsafe { arguments.cast::<CK_C_INITIALIZE_ARGS>().as_ref() };
    let mut modified = original.copied().unwrap_or_default();

    // Leak the string and the structure, because the module may keep pointers to them.
    modified.pReserved = CString::new(text.as_str())
        .unwrap_or_default()
        .into_raw()
        .cast();
    *arguments = Box::into_raw(Box::new(modified)).cast();
    None
}

/// Refuses sessions of one kind.
///
/// # Safety
/// Always safe. It is marked `unsafe` so that the macro can call every quirk in the same way.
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
    // SAFETY: the caller guarantees it.
    let attributes = unsafe { attributes(*template, *count) };
    let is_type = |attribute: &&CK_ATTRIBUTE| attribute.type_ == CKA_KEY_TYPE;

    if let FaultAction::RefuseKeyType(key_type, code) = action {
        let attribute = attributes.iter().find(is_type)?;
        // SAFETY: the value of this attribute is a `CK_KEY_TYPE`.
        let requested = unsafe { attribute.pValue.cast::<CK_KEY_TYPE>().read_unaligned() };
        if requested == key_type.0 {
            return Some(code.0);
        }
    }

    if *action == FaultAction::IgnoreKeyType {
        // Leak the new template, because the module may read it until the search ends.
        let others = attributes
            .iter()
            .filter(|attribute| !is_type(attribute))
            .copied()
            .collect::<Vec<_>>()
            .leak();
        *count = others.len().try_into().unwrap_or_default();
        *template = others.as_mut_ptr();
    }
    None
}

/// Refuses to create a key that would be visible without a login.
///
/// # Safety
/// The pointer must be that of a template with this number of attributes.
pub(crate) unsafe fn new_key(
    action: &FaultAction,
    template: &CK_ATTRIBUTE_PTR,
    count: &CK_ULONG,
) -> Option<CK_RV> {
    if *action != FaultAction::RefuseNonPrivate {
        return None;
    }

    // SAFETY: the caller guarantees it.
    let attributes = unsafe { attributes(*template, *count) };
    let private = attributes
        .iter()
        .find(|attribute| attribute.type_ == CKA_PRIVATE)?;
    // SAFETY: the value of this attribute is a `CK_BBOOL`.
    let value = unsafe { private.pValue.cast::<CK_BBOOL>().read() };
    (value == CK_FALSE).then_some(CKR_ATTRIBUTE_VALUE_INVALID)
}

/// Applies [`new_key`] to both halves of a key pair.
///
/// # Safety
/// Each pointer must be that of a template with the number of attributes that follows it.
pub(crate) unsafe fn new_key_pair(
    action: &FaultAction,
    public: &CK_ATTRIBUTE_PTR,
    public_count: &CK_ULONG,
    private: &CK_ATTRIBUTE_PTR,
    private_count: &CK_ULONG,
) -> Option<CK_RV> {
    // SAFETY: the caller guarantees it.
    let public_refusal = unsafe { new_key(action, public, public_count) };
    // SAFETY: the caller guarantees it.
    let private_refusal = unsafe { new_key(action, private, private_count) };
    public_refusal.or(private_refusal)
}

/// Imitates a token that generates its own AES-GCM IV and requires the caller to pass zeros.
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

/// Returns the attributes of a template.
///
/// # Safety
/// The pointer must be NULL, or point to `count` attributes that outlive the result.
unsafe fn attributes<'a>(template: CK_ATTRIBUTE_PTR, count: CK_ULONG) -> &'a [CK_ATTRIBUTE] {
    if template.is_null() {
        return &[];
    }

    // SAFETY: the caller guarantees it.
    unsafe { slice::from_raw_parts(template, usize::try_from(count).unwrap_or_default()) }
}
