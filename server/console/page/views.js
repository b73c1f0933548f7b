// Shows the view that the URL's fragment names, so that links, reloads and the back button work.
import { $, attribute } from './dom.js';

const views = /** @type {HTMLElement[]} */ ([...document.querySelectorAll('[data-view]')]);

/** @returns {string} */
export function currentView() {
  return (views.find((view) => location.hash === `#/${view.dataset.view}`) ?? views[0]).dataset.view;
}

function show() {
  const name = currentView();
  const losesFocus = views.some((view) => view.dataset.view !== name && view.contains(document.activeElement));
  for (const view of views) view.hidden = view.dataset.view !== name;
  for (const link of document.querySelectorAll('nav a')) attribute(link, 'aria-current', link.getAttribute('href') === `#/${name}` ? 'page' : 'false');
  if (losesFocus) $('main').focus();
  scrollTo(0, 0);
}

document.querySelector('.skip').addEventListener('click', (event) => {
  event.preventDefault(); // Its fragment would replace that of the view.
  $('main').focus();
});
addEventListener('hashchange', show);
show();
