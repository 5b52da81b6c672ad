<!-- All PGs on all OSDs. What is well is small and pale; the worse it is, the larger and darker. -->
<script lang="ts">
  import { api, type Osd, type PgMap, type Report } from "../lib/api";
  import { count } from "../lib/format";
  import { byHost, cellAt, countKinds, layout, listPgs, Slots, type Block, type Layout, type Pg } from "../lib/pgmap";
  import { KIND_NAMES, KINDS, type Kind } from "../lib/pgstate";
  import Actions from "./Actions.svelte";
  import Dialog from "./Dialog.svelte";
  import ReportView from "./ReportView.svelte";

  let { map, osds }: { map: PgMap; osds: Osd[] } = $props();

  const HEIGHT = 420;
  /** Narrower blocks have only a number. */
  const NAME_MIN = 66;
  const slots = new Slots();

  /** The cells, and above them the marks of the PG that is pointed at: those move often, 30,000 cells must not. */
  let canvas: HTMLCanvasElement;
  let marks: HTMLCanvasElement;
  let frame: HTMLElement;
  let width = $state(0);
  /** Changes when the colours do. */
  let theme = $state(0);
  let pointed = $state.raw<{ osd: number; slot: number } | null>(null);
  let explained = $state.raw<{ pg: Pg; report: Report | null; error: string } | null>(null);

  const pgs = $derived(listPgs(map));
  const counts = $derived(countKinds(pgs));
  const cells = $derived(slots.update(pgs));
  const cellsMax = $derived(Math.max(1, ...[...cells.values()].map((of) => of.length)));
  const sorted = $derived(byHost(osds));
  const found = $derived(width > 0 ? layout(sorted, cellsMax, width, HEIGHT) : null);
  const pg = $derived(pointed ? (cells.get(pointed.osd)?.[pointed.slot] ?? null) : null);

  $effect(() => {
    const sizes = new ResizeObserver(() => (width = frame.clientWidth));
    const system = matchMedia("(prefers-color-scheme: dark)");
    const changed = (): void => void (theme += 1);
    const chosen = new MutationObserver(changed);
    sizes.observe(frame);
    system.addEventListener("change", changed);
    chosen.observe(document.documentElement, { attributes: true });
    return () => {
      sizes.disconnect();
      system.removeEventListener("change", changed);
      chosen.disconnect();
    };
  });

  $effect(() => {
    void theme;
    if (found) draw(found);
  });
  $effect(() => {
    void theme;
    if (found) mark(found, pg);
  });

  /** How much of its cell a PG fills. */
  const FILL: Record<Kind, number> = { clean: 0.5, moving: 0.8, fewer: 0.8, damaged: 1, blocked: 1 };

  const ink = (name: string): string => getComputedStyle(frame.querySelector(`.${name}`) ?? frame).color;

  /** Clears a canvas, and returns what draws on it. */
  function sheet(on: HTMLCanvasElement, { width, height }: Layout): CanvasRenderingContext2D | null {
    const scale = window.devicePixelRatio || 1;
    on.width = width * scale;
    on.height = height * scale;
    const pen = on.getContext("2d");
    pen?.scale(scale, scale);
    return pen;
  }

  function draw(found: Layout): void {
    const pen = sheet(canvas, found);
    if (!pen) return;
    const [text, quiet, line] = [ink("text"), ink("quiet"), ink("line")];
    pen.strokeStyle = line;
    for (const block of found.blocks) {
      label(pen, block, text, quiet);
      pen.setLineDash(block.osd.up ? [] : [3, 3]);
      pen.strokeRect(block.x - 2.5, block.y - 2.5, block.width + 4, block.height + 4);
    }
    // One colour after the other, because changing it takes longer than a square.
    for (const kind of KINDS.filter((kind) => counts[kind] > 0)) {
      pen.fillStyle = ink(kind);
      for (const block of found.blocks) {
        cells.get(block.osd.id)?.forEach((of, slot) => {
          if (of?.kind === kind) pen.fillRect(...square(found, block, slot, FILL[kind]));
        });
      }
    }
  }

  function square(found: Layout, block: Block, slot: number, fill: number): [number, number, number, number] {
    const { cell, columns } = found;
    const size = Math.max(2, Math.round((cell - 1) * fill));
    const inset = Math.floor((cell - size) / 2);
    const [column, row] = [slot % columns, Math.floor(slot / columns)];
    return [block.x + column * cell + inset, block.y + row * cell + inset, size, size];
  }

  function label(pen: CanvasRenderingContext2D, { osd, x, y, width, host }: Block, text: string, quiet: string): void {
    const state = osd.up ? (osd.in ? "" : " out") : " down";
    pen.font = "11px system-ui, sans-serif";
    pen.fillStyle = quiet;
    if (host) pen.fillText(host, x - 2, y - 20, Math.max(width, 60));
    pen.fillStyle = state ? text : quiet;
    if (state) pen.font = "600 11px system-ui, sans-serif";
    pen.fillText(`${width < NAME_MIN ? "" : "osd."}${osd.id}${state}`, x - 2, y - 7, width + 4);
  }

  /** Frames all copies of a PG. */
  function mark(found: Layout, pg: Pg | null): void {
    const pen = sheet(marks, found);
    if (!pen || !pg) return;
    pen.strokeStyle = ink("text");
    pen.lineWidth = 1.5;
    for (const block of found.blocks.filter((block) => pg.osds.includes(block.osd.id))) {
      const [x, y, width, height] = square(found, block, cells.get(block.osd.id)?.indexOf(pg) ?? 0, 1);
      pen.strokeRect(x - 1, y - 1, width + 2, height + 2);
    }
  }

  function point(event: PointerEvent): void {
    const hit = found && cellAt(found, event.offsetX, event.offsetY);
    pointed = hit ? { osd: hit.block.osd.id, slot: hit.slot } : null;
  }

  function key(event: KeyboardEvent): void {
    if (!found) return;
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -found.columns, ArrowDown: found.columns }[event.key];
    if (event.key === "Enter" && pg) void explain(pg);
    if (step === undefined) return;
    event.preventDefault();
    const serving = sorted.filter((osd) => cells.has(osd.id));
    const first = serving[0];
    if (!first) return;
    if (!pointed) {
      pointed = { osd: first.id, slot: 0 };
      return;
    }
    const all = cells.get(pointed.osd)?.length ?? 0;
    const slot = pointed.slot + step;
    if (slot >= 0 && slot < all) {
      pointed = { osd: pointed.osd, slot };
      return;
    }
    // Beyond the last cell is the next OSD.
    const at = serving.findIndex((osd) => osd.id === pointed?.osd);
    const next = serving.at((at + Math.sign(step) + serving.length) % serving.length) ?? first;
    pointed = { osd: next.id, slot: step > 0 ? 0 : (cells.get(next.id)?.length ?? 1) - 1 };
  }

  async function explain(of: Pg): Promise<void> {
    explained = { pg: of, report: null, error: "" };
    try {
      explained = { pg: of, report: await api.explain(of.id), error: "" };
    } catch (e) {
      explained = { pg: of, report: null, error: e instanceof Error ? e.message : String(e) };
    }
  }
</script>

<div class="head">
  <h2>Placement groups</h2>
  <ul class="small">
    {#each KINDS as kind (kind)}
      {#if kind === "clean" || counts[kind] > 0}
        <li data-kind={kind}><i class={kind}></i>{count(counts[kind])} <span class="quiet">{KIND_NAMES[kind]}</span></li>
      {/if}
    {/each}
  </ul>
</div>
<div class="frame" bind:this={frame}>
  <i class="text"></i><i class="quiet"></i><i class="line"></i>
  {#each KINDS as kind (kind)}<i class={kind}></i>{/each}
  <canvas bind:this={canvas} aria-hidden="true" style:width="{found?.width ?? 0}px" style:height="{found?.height ?? 0}px"
  ></canvas>
  <!-- svelte-ignore a11y_no_interactive_element_to_noninteractive_role -->
  <canvas
    bind:this={marks}
    class="marks"
    style:width="{found?.width ?? 0}px"
    style:height="{found?.height ?? 0}px"
    tabindex="0"
    role="application"
    aria-label="Placement groups on OSDs. Arrow keys move, Enter explains."
    aria-describedby="pointed"
    onpointermove={point}
    onpointerdown={point}
    onpointerleave={() => (pointed = null)}
    onclick={() => pg && explain(pg)}
    onkeydown={key}
  ></canvas>
</div>
<p id="pointed" class="small" aria-live="polite">
  {#if pg}
    <strong>{pg.id}</strong> of pool {pg.pool} is {pg.state} on {pg.osds.map((osd) => `osd.${osd}`).join(", ")}
  {:else}
    <span class="quiet">Each square is a copy of a placement group on a numbered OSD. Choose one to have it explained.</span>
  {/if}
</p>

{#if explained}
  {const of = $derived(explained.pg)}
  <Dialog title="Placement group {of.id}" onclose={() => (explained = null)}>
    {#if explained.report}
      <p>{explained.report.summary}</p>
      <p class="actions">
        <Actions
          subject={of.id}
          actions={[
            ["Scrub", { do: "pg scrub", pg: of.id }],
            ["Deep scrub", { do: "pg deep-scrub", pg: of.id }],
            ["Repair", { do: "pg repair", pg: of.id }],
          ]}
        />
      </p>
      <ReportView report={explained.report} />
    {:else if explained.error}
      <p role="alert">{explained.error}</p>
    {:else}
      <p class="quiet">Asking …</p>
    {/if}
  </Dialog>
{/if}

<style>
  .head,
  ul {
    display: flex;
    flex-wrap: wrap;
    gap: 0.25rem 1.5rem;
    align-items: baseline;
  }

  .head {
    margin-bottom: 1rem;
  }

  li i {
    display: inline-block;
    width: 10px;
    height: 10px;
    margin-right: 0.4rem;
    background: currentcolor;
  }

  li i.clean {
    width: 6px;
    height: 6px;
    vertical-align: 2px;
  }

  .frame > i {
    display: none;
  }

  i.text {
    color: var(--text);
  }

  i.quiet {
    color: var(--quiet);
  }

  i.line {
    color: var(--line);
  }

  i.clean {
    color: var(--clean);
  }

  i.moving {
    color: var(--moving);
  }

  i.fewer {
    color: var(--fewer);
  }

  i.damaged {
    color: var(--damaged);
  }

  i.blocked {
    color: var(--blocked);
  }

  .frame {
    position: relative;
  }

  canvas {
    display: block;
  }

  .marks {
    position: absolute;
    top: 0;
    left: 0;
    cursor: crosshair;
    touch-action: pan-y;
  }

  #pointed {
    min-height: 1.5em;
    margin-top: 0.75rem;
    overflow-wrap: anywhere;
  }

  .actions {
    margin: 0.5rem 0 1.25rem;
  }
</style>
