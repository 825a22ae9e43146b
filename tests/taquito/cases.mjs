// Prints cases.json: keys, signatures and messages that no code of Quorate has made. See README.md.

import assert from 'node:assert/strict';
import { createHash, hkdfSync, pbkdf2Sync } from 'node:crypto';
import { bls12_381 } from '@noble/curves/bls12-381.js';
import { p256 } from '@noble/curves/nist.js';
import { secp256k1 } from '@noble/curves/secp256k1.js';
import * as blake2b from '@stablelib/blake2b';
import * as nacl from '@stablelib/nacl';
import forging from '@taquito/local-forging';
import signing from '@taquito/signer';
import utils from '@taquito/utils';
import chains from './chains.json' with { type: 'json' };
import { TAGS, consensusOperation, header, hex, int, raw, sized } from './octez.mjs';

const { InMemorySigner } = signing;
const { PrefixV2: Prefix } = utils;

const bytes = (digits) => Buffer.from(digits, 'hex');
const base58 = (digits, prefix) => utils.b58Encode(bytes(digits), prefix);
const digest = (digits) => hex(blake2b.hash(bytes(digits), 32));
// Takes the place of random bytes, so that each run prints the same.
const arbitrary = (name) => createHash('sha256').update(`quorate ${name}`).digest('hex');
const forge = (branch, ...contents) => new forging.LocalForger().forge({ branch, contents });
const taggedHash = (key) => utils.b58DecodePublicKeyHash(key.public_key_hash);

// Returns the first `make(n)` that passes `test`.
async function first(make, test) {
  for (let n = 0; ; n++) {
    const made = await make(n);
    if (test(made)) return made;
  }
}

const cases = {};
const add = (group, entry) => (cases[group] ??= []).push(entry);

// Keys

const CURVES = {
  ed25519: { plain: Prefix.Ed25519Seed, encrypted: Prefix.Ed25519EncryptedSeed },
  secp256k1: { plain: Prefix.Secp256k1SecretKey, encrypted: Prefix.Secp256k1EncryptedSecretKey, ecdsa: secp256k1 },
  p256: { plain: Prefix.P256SecretKey, encrypted: Prefix.P256EncryptedSecretKey, ecdsa: p256 },
  bls12_381: { plain: Prefix.BLS12_381SecretKey, encrypted: Prefix.BLS12_381EncryptedSecretKey },
};

// KeyGen of draft-irtf-cfrg-bls-signature-04. Tezos writes the scalar in little-endian order.
function blsScalar(seed) {
  const salt = createHash('sha256').update('BLS-SIG-KEYGEN-SALT-').digest();
  const wide = hex(hkdfSync('sha256', bytes(`${seed}00`), salt, bytes('0030'), 48));
  return hex(bytes(int(32, BigInt(`0x${wide}`) % bls12_381.fields.Fr.ORDER)).reverse());
}

async function newKey(curve, seed_hex) {
  const secret_key = base58(curve === 'bls12_381' ? blsScalar(seed_hex) : seed_hex, CURVES[curve].plain);
  const signer = new InMemorySigner(secret_key);
  return { curve, seed_hex, secret_key, public_key: await signer.publicKey(), public_key_hash: await signer.publicKeyHash() };
}

const keys = {};
for (const [curve, { ecdsa }] of Object.entries(CURVES)) {
  const seeds = [arbitrary(`${curve} a`), arbitrary(`${curve} b`), `00${arbitrary(`${curve} c`).slice(2)}`];
  // An encoder can lose the leading zero of x or y.
  for (const at of ecdsa ? [1, 33] : []) {
    seeds.push(await first((n) => arbitrary(`${curve} ${n}`), (seed) => ecdsa.getPublicKey(bytes(seed), false)[at] === 0));
  }
  keys[curve] = await Promise.all(seeds.map((seed) => newKey(curve, seed)));
}
cases.keys = Object.values(keys).flat();
const [tz1, tz2, tz3, tz4] = Object.values(keys).map(([key]) => key);
const signer = (key) => new InMemorySigner(key.secret_key);

add('key_pairs', { secret_key: await signer(tz1).secretKey(), public_key: tz1.public_key });

// taquito only decrypts, so it checks what we encrypt here.
for (const { curve, secret_key, public_key } of [tz1, tz2, tz3, tz4]) {
  const [password, salt] = [`password of ${curve}`, arbitrary(`salt ${curve}`).slice(0, 16)];
  const box = nacl.secretBox(pbkdf2Sync(password, bytes(salt), 32768, 32, 'sha512'), new Uint8Array(24), bytes(raw(secret_key)));
  const encrypted_secret_key = base58(salt + hex(box), CURVES[curve].encrypted);
  assert.equal(await new InMemorySigner(encrypted_secret_key, password).publicKey(), public_key);
  add('encrypted_keys', { curve, encrypted_secret_key, password, public_key });
}

const proof = async (key) => (await signer(key).provePossession()).prefixSig;
for (const key of keys.bls12_381) {
  const { secret_key, public_key } = key;
  add('proofs', { secret_key, public_key, proof: await proof(key), proof_raw_hex: raw(await proof(key)) });
}

const MAINNET = 'NetXdQprcVkpaWU';
const OTHER_CHAIN = base58(arbitrary('chain').slice(0, 8), Prefix.ChainID);

// The proof that registers a key from protocol 027 on (Octez, `consensus_key_proof_message`).
async function registration(key, baker, chain) {
  const { secret_key, public_key } = key;
  const message_hex = hex('Tezos consensus key') + raw(chain) + taggedHash(baker) + utils.b58DecodePublicKey(public_key);
  const proof = key.curve === 'bls12_381' ? blsProof(secret_key, message_hex) : (await signer(key).sign(message_hex)).prefixSig;
  return { secret_key, public_key, baker: baker.public_key_hash, chain, message_hex, proof };
}

// taquito proves only a bare public key.
function blsProof(secret_key, message) {
  const scheme = bls12_381.longSignatures;
  const point = scheme.hash(bytes(message), 'BLS_POP_BLS12381G2_XMD:SHA-256_SSWU_RO_POP_');
  return base58(scheme.sign(point, bytes(raw(secret_key)).reverse()).toHex(), Prefix.BLS12_381Signature);
}
assert.equal(blsProof(tz4.secret_key, raw(tz4.public_key)), await proof(tz4));

for (const [key, baker, chain] of [[tz1, tz4, MAINNET], [tz2, tz3, OTHER_CHAIN], [tz3, tz2, MAINNET], [tz4, tz1, OTHER_CHAIN]]) {
  add('registrations', await registration(key, baker, chain));
}

// Consensus messages

const branch = base58(arbitrary('branch'), Prefix.BlockHash);
const block_payload_hash = base58(arbitrary('payload'), Prefix.ValueHash);
const blockMessage = (chain, block) => `11${raw(chain)}${header(block)}`;

function addBlock(source, chain, block) {
  const [, , locked, , round] = block.fitness.map((item) => Number.parseInt(item, 16));
  const message_hex = blockMessage(chain, block);
  add('consensus', { source, kind: 'block', chain, level: block.level, round, locked_round: locked, message_hex });
  return message_hex;
}

function addVote(source, chain, branch, content) {
  const { slot, level, round, block_payload_hash: payload_hash } = content;
  const [kind, magic] = content.kind.includes('preattestation') ? ['preattestation', '12'] : ['attestation', '13'];
  const message_hex = magic + raw(chain) + raw(branch) + consensusOperation(content);
  add('consensus', { source, kind, chain, level, round, tag: TAGS[content.kind], branch, slot, payload_hash, message_hex });
  return message_hex;
}

const newBlock = ({ level, round, locked, predecessorRound = 0, ...rest }) => ({
  ...chains.blocks[0].header,
  level,
  fitness: ['02', int(4, level), locked === undefined ? '' : int(4, locked), int(4, -1 - predecessorRound), int(4, round)],
  payload_round: locked ?? round,
  ...rest,
});
const seed_nonce_hash_hex = arbitrary('seed nonce hash');
const blocks = [
  { level: 7, round: 5, locked: 2 },
  { level: 2, round: 6, locked: 0 },
  { level: 300, round: 4, predecessorRound: 3, liquidity_baking_toggle_vote: 'on' },
  { level: 66_048, round: 0, seed_nonce_hash_hex },
  { level: 16_909_060, round: 258, locked: 257, seed_nonce_hash_hex },
].map((block, n) => addBlock('octez.mjs', n % 2 ? MAINNET : OTHER_CHAIN, newBlock(block)));

const votes = [];
for (const [chain, slot, level, round] of [[MAINNET, 0, 9, 0], [OTHER_CHAIN, 6_913, 16_909_060, 258]]) {
  const common = { level, round, block_payload_hash };
  for (const content of [{ kind: 'attestation' }, { kind: 'attestation_with_dal', dal_attestation: '37' }]) {
    const message = addVote('taquito', chain, branch, { ...content, ...common, slot });
    assert.equal(message.slice(10), await forge(branch, { ...content, ...common, slot }));
    votes.push(message);
  }
  for (const content of [
    { kind: 'preattestation', slot },
    // From 64 on, taquito writes a bitset without the sign bit that Octez has.
    { kind: 'attestation_with_dal', slot, dal_attestation: String(2n ** BigInt(11 + round)) },
    { kind: 'bls_mode_preattestation' },
    { kind: 'bls_mode_attestation' },
  ]) {
    votes.push(addVote('octez.mjs', chain, branch, { ...content, ...common }));
  }
}
const [attestation, withDal, preattestation, , blsPreattestation, blsAttestation] = votes;

// Before Tenderbake, the fitness had a version and one number.
const emmy = { ...newBlock({ level: 9, round: 0 }), fitness: ['01', int(8, 10)] };
const anySignature = arbitrary('r') + arbitrary('s');
for (const signature of ['', anySignature]) add('emmy_blocks', { message_hex: blockMessage(MAINNET, emmy) + signature });

// Operations. `name` is that of a policy, and `refused` is the name in the error.

const named = async (name, content, more) => add('operations', { name, ...more, message_hex: `03${await forge(branch, content)}` });
const refused = (source, refused, tag, operation) => add('refused_operations', { source, refused, tag, message_hex: `03${operation}` });
const manager = (key, kind, more) => ({
  kind, source: key.public_key_hash, fee: '1420', counter: '98765432', gas_limit: '10600', storage_limit: '0', ...more,
});
const contract = base58(arbitrary('contract').slice(0, 40), Prefix.ContractHash);
const proposal = base58(arbitrary('proposal'), Prefix.ProtocolHash);
const unit = { prim: 'Unit' };
const call = (key, destination, entrypoint) => manager(key, 'transaction', { amount: '7000000', destination, parameters: { entrypoint, value: unit } });

for (const [key, other] of [[tz1, tz2], [tz2, tz3], [tz3, tz4], [tz4, tz1]]) {
  const proved = async (key) => (key === tz4 ? { proof: await proof(key) } : {});
  await named('reveal', manager(key, 'reveal', { public_key: key.public_key, ...(await proved(key)) }));
  await named('transaction', manager(key, 'transaction', { amount: '1', destination: other.public_key_hash }));
  await named('update_consensus_key', manager(key, 'update_consensus_key', { pk: other.public_key, ...(await proved(other)) }));
}
// taquito can't write a 64-byte proof or a tza address, so these replace a field of what it writes.
const patched = async (name, content, field, value) => {
  const operation = await forge(branch, content);
  assert.ok(operation.endsWith(field));
  add('operations', { name, message_hex: `03${operation.slice(0, -field.length)}${value}` });
};
for (const key of [tz1, tz2, tz3]) {
  const { proof } = await registration(key, tz4, MAINNET);
  await patched('update_consensus_key', manager(tz4, 'update_consensus_key', { pk: key.public_key }), '00', `ff${sized(raw(proof))}`);
}
const payment = manager(tz1, 'transaction', { amount: '1', destination: tz2.public_key_hash });
await patched('transaction', payment, `${taggedHash(tz2)}00`, `ff${arbitrary('tza').slice(0, 40)}00`);
await named('update_companion_key', manager(tz1, 'update_companion_key', { pk: tz4.public_key, proof: await proof(tz4) }));
for (const name of ['stake', 'unstake', 'finalize_unstake', 'set_delegate_parameters']) await named(name, call(tz1, tz1.public_key_hash, name));
for (const entrypoint of ['stake', 'transfer']) await named('transaction', call(tz1, contract, entrypoint));
for (const delegate of [undefined, tz4.public_key_hash]) await named('delegation', manager(tz2, 'delegation', { delegate }));
for (const limit of [undefined, '6000000000']) await named('set_deposits_limit', manager(tz3, 'set_deposits_limit', { limit }));
for (const ballot of ['yay', 'nay', 'pass']) {
  await named('ballot', { kind: 'ballot', source: tz2.public_key_hash, period: 140, proposal, ballot }, { ballot });
}
for (const content of [
  { kind: 'proposals', source: tz1.public_key_hash, period: 140, proposals: [proposal] },
  { kind: 'seed_nonce_revelation', level: 66_048, nonce: arbitrary('nonce') },
  { kind: 'drain_delegate', consensus_key: tz4.public_key_hash, delegate: tz1.public_key_hash, destination: tz3.public_key_hash },
  { kind: 'failing_noop', arbitrary: arbitrary('text') },
]) {
  await named(content.kind, content);
}

for (const content of [
  { kind: 'activate_account', pkh: tz1.public_key_hash, secret: arbitrary('secret').slice(0, 40) },
  manager(tz1, 'origination', { balance: '0', script: { code: [], storage: unit } }),
  manager(tz1, 'register_global_constant', { value: unit }),
  manager(tz1, 'increase_paid_storage', { amount: '1', destination: contract }),
  manager(tz1, 'smart_rollup_add_messages', { message: ['00'] }),
]) {
  const operation = await forge(branch, content);
  refused('taquito', content.kind, bytes(operation)[32], operation);
}
// Evidence contains two signed messages. Quorate refuses it at its tag, and reads nothing after it.
const signed = (message) => sized(message.slice(10) + anySignature);
for (const [name, tag, rest] of [
  ['double_consensus_operation_evidence', 2, int(2, 0) + signed(attestation) + signed(withDal)],
  ['double_consensus_operation_evidence', 2, int(2, 0) + signed(preattestation) + signed(preattestation)],
  ['double_baking_evidence', 3, signed(blocks[0]) + signed(blocks[1])],
  ['dal_entrapment_evidence', 24, signed(withDal)],
]) {
  refused('octez.mjs', name, tag, raw(branch) + int(1, tag) + rest);
}
refused('octez.mjs', 'a preattestation without its magic byte 0x12', 20, preattestation.slice(10));

// Signatures

function signatureCase({ curve, secret_key, public_key, public_key_hash }, message_hex, signature, generic_sig) {
  const signature_raw_hex = raw(signature);
  return { curve, secret_key, public_key, public_key_hash, message_hex, digest: digest(message_hex), signature, generic_sig, signature_raw_hex };
}

async function sign(key, message) {
  const { prefixSig, sig } = await signer(key).sign(message);
  return signatureCase(key, message, prefixSig, key.curve === 'bls12_381' ? undefined : sig);
}

for (const [curve, [key, ...others]] of Object.entries(keys)) {
  const { ecdsa } = CURVES[curve];
  const messages = [blocks[0], ...(key === tz4 ? [blsPreattestation, blsAttestation] : [preattestation, attestation, withDal])];
  for (const message of messages) add('signatures', await sign(key, message));
  for (const other of others) add('signatures', await sign(other, cases.operations[1].message_hex));
  // An encoder can lose the leading zero of r or s.
  for (const at of ecdsa ? [0, 64] : []) {
    const short = await first((n) => sign(key, `03${int(2, n)}`), (made) => made.signature_raw_hex.startsWith('00', at));
    add('signatures', short);
    const low = short.signature_raw_hex;
    const high = low.slice(0, 64) + int(32, ecdsa.Point.Fn.ORDER - BigInt(`0x${low.slice(64)}`));
    // Octez accepts a high s only for tz3, as the block of Parisnet shows.
    add('twins', { curve, public_key: key.public_key, message_hex: short.message_hex, low, high, high_verifies: curve === 'p256' });
  }
}

// Requests to a signer (Octez, `signer_messages.ml`)

const toAuthenticate = `0401${taggedHash(tz4)}${blsAttestation}`;
add('authentications', {
  request_pkh: tz4.public_key_hash,
  data_hex: blsAttestation,
  bytes_to_sign_hex: toAuthenticate,
  client_secret: tz1.secret_key,
  client_key: tz1.public_key,
  authentication: (await sign(tz1, toAuthenticate)).signature,
});
const request = `0003${taggedHash(tz4)}03${sized(blsAttestation)}`;
add('socket_frames', { public_key_hash: tz4.public_key_hash, frame_hex: int(2, request.length / 2) + request });

// Public chains. A hash covers all bytes, so it shows that octez.mjs writes the same bytes as Octez.

function addSignature({ signer }, message, signature) {
  if (signer) add('signatures', signatureCase({ curve: 'p256', ...signer }, message, signature));
}

for (const block of chains.blocks) {
  const unsigned = header(block.header);
  const signed_header_hex = unsigned + raw(block.header.signature);
  assert.equal(digest(signed_header_hex), raw(block.hash), block.source);
  add('block_hashes', { signed_header_hex, block_hash: block.hash, hash_of_unsigned_part: base58(digest(unsigned), Prefix.BlockHash) });
  addSignature(block, addBlock(block.source, block.chain_id, block.header), block.header.signature);
}
for (const operation of chains.operations) {
  const { source, chain_id, branch, content, signature } = operation;
  const unsigned = raw(branch) + consensusOperation(content);
  assert.equal(digest(unsigned + (signature.startsWith('BLsig') ? 'ff03' : '') + raw(signature)), raw(operation.hash), source);
  if (content.committee) refused(source, content.kind, TAGS[content.kind], unsigned);
  else addSignature(operation, addVote(source, chain_id, branch, content), signature);
}

// One case on each line keeps a diff readable.
const group = ([name, entries]) => `"${name}": [\n${entries.map((entry) => JSON.stringify(entry)).join(',\n')}\n]`;
console.log(`{\n${Object.entries(cases).map(group).join(',\n')}\n}`);
