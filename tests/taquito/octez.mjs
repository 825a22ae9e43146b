// Writes the bytes that taquito has no code for, from the encodings of Octez (see tezos/src/message/).
// The input is the JSON of an octez-node. All bytes are hexadecimal text.

import utils from '@taquito/utils';

export const hex = (bytes) => Buffer.from(bytes).toString('hex');
export const int = (size, number) => BigInt.asUintN(8 * size, BigInt(number)).toString(16).padStart(2 * size, '0');
export const sized = (bytes) => int(4, bytes.length / 2) + bytes;
const optional = (value, write) => (value === undefined ? '00' : `ff${write(value)}`);
export const raw = (text) => hex(utils.b58DecodeAndCheckPrefix(text)[0]);

// The first byte has six bits and a sign, and each other byte has seven bits.
function bitset(text) {
  const bytes = [Number(BigInt(text) & 63n)];
  for (let rest = BigInt(text) >> 6n; rest > 0; rest >>= 7n) {
    bytes[bytes.length - 1] |= 128;
    bytes.push(Number(rest & 127n));
  }
  return hex(bytes);
}

export function header(block) {
  const vote = (name = 'on') => ['on', 'off', 'pass'].indexOf(name);
  return [
    int(4, block.level),
    int(1, block.proto),
    raw(block.predecessor),
    int(8, Date.parse(block.timestamp) / 1000),
    int(1, block.validation_pass),
    raw(block.operations_hash),
    sized(block.fitness.map(sized).join('')),
    raw(block.context),
    raw(block.payload_hash),
    int(4, block.payload_round),
    block.proof_of_work_nonce,
    // taquito has no base58 prefix for this hash.
    optional(block.seed_nonce_hash_hex, String),
    int(1, vote(block.liquidity_baking_toggle_vote) | (vote(block.adaptive_issuance_vote) << 2)),
  ].join('');
}

export const TAGS = {
  preattestation: 20,
  attestation: 21,
  attestation_with_dal: 23,
  preattestations_aggregate: 30,
  attestations_aggregate: 31,
  bls_mode_preattestation: 40,
  bls_mode_attestation: 41,
};

export function consensusOperation(content) {
  const { level, round, block_payload_hash } = content.consensus_content ?? content;
  const member = (one) => (one.slot === undefined ? int(2, one) : int(2, one.slot) + optional(one.dal_attestation, bitset));
  return [
    int(1, TAGS[content.kind]),
    content.slot === undefined ? '' : int(2, content.slot),
    int(4, level),
    int(4, round),
    raw(block_payload_hash),
    content.dal_attestation === undefined ? '' : bitset(content.dal_attestation),
    content.committee === undefined ? '' : sized(content.committee.map(member).join('')),
  ].join('');
}
