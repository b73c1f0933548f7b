// This file compares what the tabs were told about their publishes with what the node has written.
import assert from 'node:assert/strict';
import { GATED } from './node.js';

/** A note is one publish or request of the model. */
class Note {
  /** A tab has shown it as pending and stored, so it must be written, withdrawn or refused. */
  isOwed = false;
  /** A tab has reported that it is not stored. */
  isUnstored = false;
  /** The store was wiped while it waited, so tabs may not know what others have done with it. */
  wasWiped = false;
  /** Its place among the notes of its subject is not promised. */
  isUnordered = false;
  /** Another tab may send it while this one withdraws or refuses it, because no lock or stored entry keeps them apart. */
  mayRace = false;
  /** A wipe may have deleted the times of its attempts before another tab has read them. */
  mayBeDuplicated = false;
  /** These notes must be written before it. */
  earlier = [];
  isWritten = false;
  /** This text says why it must never be written. */
  never;
  /** It has failed with this code. */
  failure;
  /** A tab has shown it as refused and stored, so it must stay among the refused publishes. */
  isKept = false;
  isDismissed = false;
  /** This many calls to withdraw or dismiss it have an unknown outcome. */
  removals = 0;
  replies = 0;
  mayRepeatReply = false;
  /** Its caller has got an answer. */
  isAnswered = false;

  constructor(number, app, { subject, isRequest, expiresMs, isSlow, isRefused, after, replyMs = 30_000 }) {
    Object.assign(this, { mid: `m${number}`, app, subject, isRequest, expiresMs, after, replyMs, value: { number, isRequest, isSlow, isRefused } });
  }

  /** The client has promised to finish it, and has not. */
  get isOpen() {
    if (!this.isOwed || this.wasWiped || this.never || this.failure || this.removals) return false;
    return !this.isWritten || (this.isRequest && !this.replies);
  }
}

export class Ledger {
  notes = [];
  /** The user has had a quota of subscriptions. */
  hadQuota = false;

  add(app, options) {
    const note = new Note(this.notes.length, app, options);
    // Tabs know of each other's publishes only through the store.
    note.earlier = this.notes.filter((other) => other.subject === note.subject && (other.app === app || other.isOwed));
    this.notes.push(note);
    return note;
  }

  /** Returns the note of a pending or refused publish or of an error, which must have its content. */
  noteOf({ mid, subject, value }) {
    const note = this.notes[mid.slice(1)];
    assert.ok(subject === note.subject && value?.number === note.value.number, `${mid} has lost its content`);
    return note;
  }

  written({ mid, subject, data }, user) {
    const note = this.noteOf({ mid, subject, value: data });
    assert.equal(user, 'anna', `${mid} was written as ${user}`);
    assert.ok(!note.isWritten || note.mayBeDuplicated, `${mid} was written twice`);
    assert.ok(!note.never || note.mayRace, `${mid} was written, although ${note.never}`);
    const later = this.notes.find((other) => other.isWritten && other.earlier.includes(note) && !other.isUnordered);
    assert.ok(!later || note.isUnordered || note.isWritten, `${later?.mid} has overtaken ${mid}`);
    note.isWritten = true;
  }

  acked(note) {
    assert.ok(note.isWritten, `${note.mid} was acknowledged, but is not written`);
  }

  replied(note, reply) {
    assert.ok(note.isRequest && reply.value.to === note.mid, `${note.mid} has got the reply to ${reply.value.to}`);
    assert.ok(!note.replies++ || note.mayRepeatReply, `the reply to ${note.mid} was told twice`);
  }

  withdrawn(note) {
    this.#forbid(note, 'it was withdrawn');
  }

  /** Takes note of an error that ends a publish. */
  failed(error) {
    const note = this.noteOf(error);
    const { code } = error;
    if (code === 'uncertain') {
      // A client that closes says this of the publishes that it leaves in the store.
      if (error.cause?.code === 'closed') return;
      note.failure = code;
      note.isUnordered = true; // An attempt may still be on its way when the next publish is sent.
      return;
    }
    const hasCause = { limit: note.isRequest && this.hadQuota, forbidden: note.subject === GATED, bad_request: note.value.isRefused, expired: note.expiresMs, aborted: note.removals || note.never, unauthenticated: !note.isOwed, closed: !note.isOwed };
    assert.ok(hasCause[code], `${note.mid} has failed without a cause: ${code}, ${error.message}`);
    note.failure = code;
    this.#forbid(note, `it has failed with ${code}`);
  }

  #forbid(note, why) {
    assert.ok(!note.isWritten || note.mayRace, `${note.mid} is written, but ${why}`);
    note.never = why;
  }
}
