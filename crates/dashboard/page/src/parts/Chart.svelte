<!-- Values over time. Lines differ by dashes as well as by colour, and their present values stand beside their names. -->
<script lang="ts" module>
  export interface Line {
    name: string;
    values: (number | null)[];
    dashed?: boolean;
  }
</script>

<script lang="ts">
  import uPlot from "uplot";
  import "uplot/dist/uPlot.min.css";

  import { clock } from "../lib/format";

  interface Props {
    title: string;
    time: number[];
    lines: Line[];
    show: (value: number) => string;
    /** The chart shows the last seconds up to its newest value. */
    span: number;
    /** The axis reaches at least this value, so that small changes do not look large. */
    least: number;
    /** Grid lines are at multiples of powers of this. */
    base?: 2 | 10;
  }

  let { title, time, lines, show, span, least, base = 10 }: Props = $props();

  let place: HTMLElement;
  let at = $state<number | null>(null);

  const HEIGHT = 120;
  const SPAN_MIN = 300;
  const shown = $derived(at ?? time.length - 1);
  const value = (line: Line): string => {
    const v = line.values[shown];
    return v === null || v === undefined ? "–" : show(v);
  };

  /** The canvas does not understand `light-dark()`, so that colours are read from elements. */
  const ink = (part: string) => (): string => getComputedStyle(place.querySelector(part) ?? place).color;

  function steps(): number[] {
    const powers = Array.from({ length: base === 2 ? 50 : 14 }, (_, n) => base ** (base === 2 ? n : n - 3));
    return base === 2 ? powers : powers.flatMap((power) => [power, 2 * power, 5 * power]);
  }

  function options(width: number): uPlot.Options {
    const axis = { stroke: ink(".axis-ink"), font: "12px system-ui, sans-serif", ticks: { show: false } };
    const grid = { stroke: ink(".grid-ink"), width: 1 };
    return {
      width,
      height: HEIGHT,
      legend: { show: false },
      // The last time is centred below the edge.
      padding: [12, 18, 0, 0],
      cursor: { y: false, drag: { setScale: false }, sync: { key: "history" }, points: { size: 6 } },
      scales: {
        // A cluster that has just started has no hour to show.
        x: { range: (_, min, max) => [Math.max(max - span, Math.min(min, max - SPAN_MIN)), max] },
        y: { range: (_, __, max) => [0, Math.max(max * 1.1, least)] },
      },
      axes: [
        { ...axis, grid: { show: false }, size: 24, space: 80, values: (_, at) => at.map((t) => clock(t)) },
        { ...axis, grid, size: 74, space: 40, incrs: steps(), values: (_, at) => at.map((v) => (v > 0 ? show(v) : "0")) },
      ],
      series: [
        {},
        ...lines.map(({ dashed }) => ({
          stroke: ink(dashed ? ".second-ink" : ".first-ink"),
          width: 1.5,
          ...(dashed ? { dash: [4, 3] } : {}),
          points: { show: false },
        })),
      ],
      hooks: { setCursor: [(plot) => (at = plot.cursor.idx ?? null)] },
    };
  }

  let plot: uPlot | undefined;

  $effect(() => {
    const watcher = new ResizeObserver(() => plot?.setSize({ width: place.clientWidth, height: HEIGHT }));
    const theme = matchMedia("(prefers-color-scheme: dark)");
    const redraw = (): void => plot?.redraw();
    const chosen = new MutationObserver(redraw);
    watcher.observe(place);
    theme.addEventListener("change", redraw);
    chosen.observe(document.documentElement, { attributes: true });
    return () => {
      watcher.disconnect();
      theme.removeEventListener("change", redraw);
      chosen.disconnect();
      plot?.destroy();
      plot = undefined;
    };
  });

  $effect(() => {
    const data = [time, ...lines.map((line) => line.values)] as uPlot.AlignedData;
    if (plot) plot.setData(data);
    else plot = new uPlot(options(place.clientWidth), data, place);
  });
</script>

<figure>
  <figcaption>
    <span class="title">{title}</span>
    {#each lines as line (line.name)}
      <span class="small">
        <svg width="18" height="6" aria-hidden="true" class={{ second: line.dashed }}><path d="M0 3h18" /></svg>
        <span class="quiet">{line.name}</span>
        {value(line)}
      </span>
    {/each}
    {#if at !== null}<span class="small quiet at">{clock(time[at] ?? 0)}</span>{/if}
  </figcaption>
  <div bind:this={place} aria-hidden="true">
    <i class="axis-ink"></i><i class="grid-ink"></i><i class="first-ink"></i><i class="second-ink"></i>
  </div>
</figure>

<style>
  figcaption {
    display: flex;
    flex-wrap: wrap;
    gap: 0 1rem;
    align-items: baseline;
  }

  .title {
    font-weight: 600;
  }

  .at {
    margin-left: auto;
  }

  svg {
    margin-right: 0.2rem;
    vertical-align: 0.2em;
    color: var(--moving);
  }

  .second {
    color: var(--fewer);
  }

  path {
    fill: none;
    stroke: currentcolor;
    stroke-width: 2;
  }

  .second path {
    stroke-dasharray: 4 3;
  }

  div {
    min-height: 120px;
  }

  i {
    display: none;
  }

  .axis-ink {
    color: var(--quiet);
  }

  .grid-ink {
    color: var(--line);
  }

  .first-ink {
    color: var(--moving);
  }

  .second-ink {
    color: var(--fewer);
  }
</style>
