//! The examples in the help of the key commands. Lines must fit an 80-column terminal.

pub(super) const ADD: &str = "\
Examples:
  # Add a baker's keys interactively
  quorate key add

  # Read the keys from an Octez wallet
  quorate key add --baker tz1... --secret-key-file ~/.tezos-client/secret_keys";

pub(super) const ROTATE: &str = "\
Examples:
  # Generate new keys, and save an encrypted copy in new-keys
  quorate key rotate new-keys --generate

  # Use the keys named consensus and companion in an existing wallet
  quorate key rotate ~/new-wallet";

pub(super) const LIST: &str = "\
Examples:
  # Show every key's policy and high watermarks
  quorate key list

  # Print only the key hashes
  quorate key list --json | jq -r '.keys[].public_key_hash'";

pub(super) const ENROLL: &str = "\
Examples:
  # Start signing 30 levels above the chain head
  quorate key enroll tz1... --authorized-key edpk...

  # Continue from the watermarks of a stopped octez-signer
  quorate key enroll tz1... --watermarks octez:~/.tezos-signer \\
    --authorized-key edpk...";

pub(super) const EDIT: &str = "\
Examples:
  # Allow voting, in addition to the current operations
  quorate key edit tz1... --add-operation ballot --add-ballot yay,nay,pass

  # Stop allowing transfers
  quorate key edit tz1... --remove-operation transaction

  # Authorize another baker host
  quorate key edit tz1... --add-authorized-key edpk...

  # Allow voting, test messages and no other operations
  quorate key edit tz1... --operation ballot,proposals,failing_noop";

pub(super) const DISABLE: &str = "\
Examples:
  # Stop signing with a key
  quorate key disable tz1...

  # Skip the confirmation prompt
  quorate key disable tz1... --yes";

pub(super) const ENABLE: &str = "\
Examples:
  # Resume signing after the observation period
  quorate key enable tz1...

  # Read the current level from a different octez-node
  quorate key enable tz1... --head http://10.0.0.11:8732";

pub(super) const PROVE_POSSESSION: &str = "\
Examples:
  # For a registration under protocol 027 or later
  quorate key prove-possession tz4... --baker tz1...

  # For a registration under protocol 026
  quorate key prove-possession tz4...";
