// @ts-check
// Modal forms. All changes are sent from one, so the rules for a change that is under way are here:
//
// - Until the node has answered, the fields are locked, and the dialog cannot be closed.
// - If the answer is lost, the fields stay locked, so that the next attempt repeats the same request.
// - Typed input is discarded only by Cancel, and never by Escape or by leaving the view.

import { button, clearAnnouncements, fill, form, h, problem } from './dom.js';
import { noteWrite } from './poll.js';

/**
 * @typedef {object} Options
 * @property {string} heading
 * @property {unknown} content
 * @property {string} action The text of the button that submits.
 * @property {string} [kind] Its class.
 * @property {boolean} [disabled]
 * @property {boolean} [isCancellable] `submit` only reads, and stops when the dialog is closed.
 * @property {(attempt: { confirm: HTMLButtonElement, once: string }) => unknown} submit The dialog stays open if this
 *   throws an error, which it shows, or returns false. `once` is the idempotency key for its write.
 * @property {() => string | false | undefined} [objection] Another reason for which the dialog must not be dismissed.
 */

/** Refusals of a repeated write that leave it open whether its first attempt was applied. */
const INCONCLUSIVE = ['no_leader', 'overloaded', 'no_space', 'unauthenticated'];

/** @type {Set<Dialog>} The open dialogs, also those that are put aside. */
const dialogs = new Set();

/** `crypto.randomUUID` would need HTTPS. */
const newIdempotencyKey = () => `console-${crypto.getRandomValues(new Uint32Array(4)).join('-')}`;

class Dialog {
  #options;
  #errors = h('div');
  #end = new AbortController();
  #isEdited = false;
  #isSending = false;
  /** @type {string | null} The idempotency key of a write with an unknown outcome. */
  #unanswered = null;

  /** Is aborted when the dialog has been closed. */
  closed = this.#end.signal;

  /** @param {Options} options */
  constructor(options) {
    const { heading, content, action, kind = 'primary', disabled = false } = options;
    this.#options = options;
    // The second half of a double click must not confirm a question that the first half has raised.
    const onclick = (/** @type {MouseEvent} */ event) => event.detail > 1 && event.preventDefault();
    /** @type {HTMLButtonElement} */
    this.confirm = h(`button.${kind}`, { disabled, onclick }, action);
    /** @type {HTMLButtonElement} */
    this.cancel = button('Cancel', () => this.element.close());
    const body = form(() => this.#submit(), h('h2', heading), content, this.#errors, h('div.actions', this.cancel, this.confirm));
    const oninput = () => (this.#isEdited = true);
    const refuse = (/** @type {Event} */ event) => this.objects() && event.preventDefault();
    /** @type {HTMLDialogElement} */
    this.element = h('dialog', { 'aria-label': heading, oninput, oncancel: refuse, onclose: () => this.discard() }, body);
    // Browsers let a page refuse only the first of several `cancel` events.
    addEventListener('keydown', event => event.key === 'Escape' && this.element.isConnected && refuse(event), { signal: this.closed });
    addEventListener('beforeunload', refuse, { signal: this.closed });
    dialogs.add(this);
    this.show();
  }

  show() {
    this.element.open = false;
    document.body.append(this.element);
    this.element.showModal();
  }

  discard() {
    dialogs.delete(this);
    this.#end.abort();
    this.element.remove();
  }

  /** Shows the reason for which the dialog must stay open, and returns whether there is one. */
  objects() {
    const text = this.element.open && this.#objection();
    if (text) this.#report(h('div.notice.warn', { role: 'alert' }, text));
    return Boolean(text);
  }

  #objection() {
    if (this.cancel.disabled) return 'The request has been sent, and cannot be cancelled. Wait for its answer.';
    if (this.#unanswered) return 'The change may or may not have been applied. Send it again, or press Cancel.';
    return this.#options.objection?.() || (this.#isEdited && 'Your input is not saved. To discard it, press Cancel.');
  }

  /** @param {unknown} notice */
  #report(notice) {
    fill(this.#errors, notice).scrollIntoView({ block: 'nearest' });
  }

  /** @param {boolean} isSending */
  #setSending(isSending) {
    this.#isSending = isSending;
    // A disabled button would lose the focus.
    this.confirm.ariaDisabled = isSending ? 'true' : null;
    this.cancel.disabled = isSending && !this.#options.isCancellable;
    const isLocked = isSending || this.#unanswered !== null;
    for (const field of this.element.querySelectorAll('select')) field.disabled = isLocked;
    for (const field of this.element.querySelectorAll('input, textarea')) field.toggleAttribute('readonly', isLocked);
  }

  async #submit() {
    if (this.#isSending) return;
    const once = this.#unanswered ?? newIdempotencyKey();
    this.#setSending(true);
    fill(this.#errors);
    try {
      if ((await this.#options.submit({ confirm: this.confirm, once })) !== false) this.element.close();
      this.#unanswered = null;
      fill(this.#errors);
    } catch (error) {
      const isUncertain = error.isUncertain || (this.#unanswered && INCONCLUSIVE.includes(error.code));
      this.#unanswered = isUncertain ? once : null;
      const advice = isUncertain && h('p.hint', `Press "${this.confirm.textContent}" again to repeat the same request.`);
      this.#report([problem(error), advice]);
    }
    this.#setSending(false);
    noteWrite();
  }
}

/** @param {Options} options */
export const dialog = options => new Dialog(options);

/** Closes all dialogs, unless one of them objects. Returns whether they are closed. */
export function closeDialogs() {
  if ([...dialogs].some(each => each.objects())) return false;
  for (const each of dialogs) each.element.close();
  return true;
}

/** Takes the view and the open dialogs off the page. `restore` brings the dialogs back as they were. */
export function putAside() {
  const hidden = [...dialogs].filter(each => each.element.open);
  fill(document.querySelector('main'));
  clearAnnouncements();
  for (const each of hidden) each.element.remove();
  return {
    hasDialogs: hidden.length > 0,
    restore: () => hidden.filter(each => each.element.open).forEach(each => each.show()),
    discard: () => hidden.forEach(each => each.discard()),
  };
}
