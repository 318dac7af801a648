// @ts-check
// Tells a live list when its rows must keep their places.

/** A finger does not hover, but its next tap usually follows soon. */
const TOUCH_HOLD_MS = 3000;

/**
 * @param {HTMLElement} container stays in the page @param {string} selector of the list in it
 * @returns {() => boolean} whether a mouse, a finger or the keyboard is on the list
 */
export function trackPointer(container, selector) {
  let touchedAt = -TOUCH_HOLD_MS;
  for (const type of ['touchstart', 'touchmove', 'touchend']) {
    container.addEventListener(type, ({ target }) => {
      if (target instanceof Element && target.closest(selector)) touchedAt = performance.now();
    }, { passive: true });
  }
  // After a tap, `:hover` stays set until the next one.
  let canHover = true;
  container.addEventListener('pointerover', ({ pointerType }) => { canHover = pointerType !== 'touch'; });
  return () => performance.now() - touchedAt < TOUCH_HOLD_MS
    || (canHover && container.querySelector(`${selector}:hover`) !== null)
    || container.querySelector(`${selector} :focus-visible`) !== null;
}
