// Checks the page against the parts of WCAG 2.2 AA that can be tested automatically. Returns the violations.
(() => {
  const violations = new Set();
  const channels = (colour) => colour.match(/[\d.]+/g).map(Number);
  const linear = (it) => (it <= 10 ? it / 3294.6 : ((it / 255 + 0.055) / 1.055) ** 2.4);
  const luminance = ([r, g, b]) => 0.2126 * linear(r) + 0.7152 * linear(g) + 0.0722 * linear(b) + 0.05;
  const background = (it) => {
    const colour = channels(getComputedStyle(it).backgroundColor);
    return colour[3] === 0 ? background(it.parentElement) : colour;
  };
  if (document.documentElement.scrollWidth > innerWidth) violations.add("1.4.10: the page scrolls sideways");
  for (const it of document.body.querySelectorAll(":not(title, option, :disabled)")) {
    if (!it.checkVisibility()) continue;
    const report = (what) => violations.add(`${what}: ${it.cloneNode().outerHTML.slice(0, 80)}`);
    if ([...it.childNodes].some((child) => child.data?.trim())) {
      const ratio = luminance(channels(getComputedStyle(it)[it.matches("text") ? "fill" : "color"])) / luminance(background(it));
      if (!(Math.max(ratio, 1 / ratio) >= 4.5)) report("1.4.3: too little contrast");
    }
    const name = it.ariaLabel || it.labels?.length || (it.matches("a, button") && it.textContent.trim());
    if (it.matches("a, button, input, select, textarea, [role=img]") && !name) report("4.1.2: no name");
    if (it.matches("button, summary, nav a") && it.offsetHeight < 24) report("2.5.8: too small");
    if (it.matches(".card, .verdict, .tiles, dialog") && it.scrollWidth > it.offsetWidth) report("1.4.10: cut off");
    if (it.id && document.getElementById(it.id) !== it) report("duplicate id");
  }
  return [...violations];
})();
