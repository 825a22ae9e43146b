//! What must hold for every step.

use rules::change::{Resume, Stop};

use super::steps::{Command, Step};
use super::world::{START, World};
use crate::requests::CHAIN;

#[derive(Debug, PartialEq)]
pub(super) enum Violation {
    WatermarkFell,
    /// The record disagrees with who stopped the key, for example because an alarm has vanished.
    WrongStop,
    OpenedWithoutPreflight,
    OpenedSignedLevel,
    /// The key can sign at once, although another signer has just attested.
    StartedBesideSigner,
    /// The key can sign at once, although nobody could look for another signer.
    StartedUnchecked,
    StopLifted,
    LoweredIntoPast,
    ClosedFarAhead,
    ObservationSkipped,
    CorrectCommandRefused,
    StoppedKeySigns,
    /// `key enable` has succeeded, but the key is still stopped.
    EnabledInVain,
    /// A repeated recovery has left a placeholder, or has changed any other key.
    WrongRecovery,
}

pub(super) fn check(
    before: &World,
    step: Step,
    is_accepted: bool,
    after: &World,
) -> Result<(), Violation> {
    let recorded_stop = after.key().and_then(|key| after.record.stop(key));
    if recorded_stop != after.stop.map(|(stop, _)| stop) {
        return Err(Violation::WrongStop);
    }
    if has_fallen_watermark(before, after) {
        return Err(Violation::WatermarkFell);
    }
    if after.stop.is_some() && after.can_attest(after.head + 50) {
        return Err(Violation::StoppedKeySigns);
    }

    match step {
        Step::Command(Command::RepeatRecovery) => check_repeated_recovery(before, after),
        Step::Command(Command::Enable) if is_accepted && !after.is_enabled() => {
            Err(Violation::EnabledInVain)
        }
        Step::Command(command) if is_accepted => {
            check_opened_levels(before, command, after)?;
            check_resumption(before, command, after)?;
            check_against_head(before, after)
        }
        Step::Command(command) if must_be_accepted(before, command) => {
            Err(Violation::CorrectCommandRefused)
        }
        _ => Ok(()),
    }
}

fn check_repeated_recovery(before: &World, after: &World) -> Result<(), Violation> {
    let is_correct = if before.can_finish_recovery() {
        !after.is_enabled() && !after.can_finish_recovery()
    } else {
        before.key() == after.key()
    };
    is_correct.then_some(()).ok_or(Violation::WrongRecovery)
}

fn has_fallen_watermark(before: &World, after: &World) -> bool {
    let mut watermarks = before.key().into_iter().flat_map(|key| &key.watermarks);
    watermarks.any(|((chain, kind), old)| {
        after.key().unwrap().watermark(*chain, *kind) < Some(old.level_round)
    })
}

fn check_opened_levels(before: &World, command: Command, after: &World) -> Result<(), Violation> {
    let is_opened = |level| after.can_attest(level) && !before.can_attest(level);

    let samples = [START, before.head + 1, before.head + 50];
    if !command.intent().has_passed_preflight && samples.into_iter().any(is_opened) {
        return Err(Violation::OpenedWithoutPreflight);
    }

    let known = [before.known_attestation(), before.detected];
    if known.into_iter().flatten().any(is_opened) {
        return Err(Violation::OpenedSignedLevel);
    }

    if is_opened(before.head + 1) {
        if !before.has_octez_node {
            return Err(Violation::StartedUnchecked);
        }
        if before.visible_attestation() > Some(highest_watermark(before)) {
            return Err(Violation::StartedBesideSigner);
        }
    }

    // A first level that Quorate has chosen must also skip what that signer is attesting now.
    let is_new_to_chain = first_level(before).is_none();
    if matches!(command, Command::Apply { .. })
        && is_new_to_chain
        && before.visible_attestation().is_some()
        && is_opened(before.head)
    {
        return Err(Violation::ObservationSkipped);
    }
    Ok(())
}

fn check_resumption(before: &World, command: Command, after: &World) -> Result<(), Violation> {
    let Some((stop, _)) = before.stop.filter(|_| after.is_enabled()) else {
        return Ok(());
    };

    let command = if command == Command::ImportBakerFile {
        Command::Migrate(before.head)
    } else {
        command
    };
    let is_allowed = match (stop, command) {
        _ if command.intent().resume == Resume::OnPurpose => true,
        (Stop::KeysFile, Command::Migrate(level)) if level > highest_watermark(before) => {
            !other_seems_active(before)
        }
        (Stop::KeysFile, _) => true,
        (Stop::Operator, Command::Migrate(level)) => {
            let was_used_elsewhere = before.other_signed > highest_watermark(before);
            was_used_elsewhere
                && before.has_octez_node
                && level > highest_watermark(before)
                && !other_seems_active(before)
        }
        _ => false,
    };
    if !is_allowed {
        return Err(Violation::StopLifted);
    }

    let chooses_first_level = matches!(command, Command::Enable | Command::Apply { .. });
    if chooses_first_level && before.has_octez_node && after.can_attest(before.head + 29) {
        return Err(Violation::ObservationSkipped);
    }
    Ok(())
}

fn check_against_head(before: &World, after: &World) -> Result<(), Violation> {
    if let (Some(old), Some(new)) = (first_level(before), first_level(after))
        && new < old
        && new <= before.head
    {
        return Err(Violation::LoweredIntoPast);
    }

    // Without an octez-node, nothing can tell that a level is mistyped.
    let limit = (highest_watermark(before) + 1).max(before.head + 100);
    if before.has_octez_node && highest_watermark(after) > limit {
        return Err(Violation::ClosedFarAhead);
    }
    Ok(())
}

fn must_be_accepted(world: &World, command: Command) -> bool {
    let is_mistyped =
        highest_watermark(world).max(first_level(world).unwrap_or(0)) > world.head + 100;
    let has_final_watermarks = command == Command::Migrate(world.other_signed);

    match (command, world.stop) {
        (Command::Disable, _) if world.key().is_some() => true,
        _ if !world.has_octez_node => false,
        // A migration from a signer that has stopped.
        _ if world.key().is_none() => has_final_watermarks && world.visible_attestation().is_none(),
        (Command::Enable, _) if world.key().unwrap().is_placeholder() => false,
        (Command::Enable, _) => true,
        // The key wouldn't be able to sign anyway.
        _ if is_mistyped => false,
        (Command::Apply { enabled: true }, Some((Stop::KeysFile, _))) => true,
        // A handover, unless the operator has closed the other signer's levels beforehand.
        (Command::Migrate(level), Some((Stop::Operator, stopped_at))) => {
            has_final_watermarks
                && level > stopped_at
                && level > highest_watermark(world)
                && first_level(world) <= Some(stopped_at + 30)
                && !other_seems_active(world)
        }
        _ => false,
    }
}

fn other_seems_active(world: &World) -> bool {
    world.is_claimed || world.visible_attestation().is_some()
}

fn highest_watermark(world: &World) -> u32 {
    let highest = world.key().and_then(|key| key.highest_watermark(CHAIN));
    highest.map_or(0, |watermark| watermark.level.get())
}

fn first_level(world: &World) -> Option<u32> {
    Some(world.key()?.policy.chains.first_level(CHAIN)?.get())
}
