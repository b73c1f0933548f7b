// Shows a hint below each list that scrolls. Phones hide scroll bars, so a list that is cut off between two rows would look complete.

for (const hint of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll('.scroll-hint'))) {
  const list = hint.previousElementSibling;
  const update = () => { hint.hidden = list.scrollHeight <= list.clientHeight; };
  new ResizeObserver(update).observe(list);
  // A list at its greatest height keeps its size when rows come and go.
  new MutationObserver(update).observe(list, { childList: true, subtree: true });
}
