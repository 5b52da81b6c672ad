<!-- Hosts and their disks. -->
<script lang="ts">
  import type { Osd } from "../lib/api";
  import { bytes, count, counted, milliseconds, percent } from "../lib/format";
  import { live } from "../lib/live.svelte";
  import { byHost } from "../lib/pgmap";
  import Actions from "../parts/Actions.svelte";
  import Bar from "../parts/Bar.svelte";

  let { osds }: { osds: Osd[] } = $props();

  let filter = $state("");

  const shown = $derived(
    byHost(osds).filter((osd) => `osd.${osd.id} ${osd.host} ${osd.class} ${stateOf(osd)}`.includes(filter.trim())),
  );
  const hosts = $derived([...Map.groupBy(shown, (osd) => osd.host)]);
  const middle = (all: number[]): number => all.sort((a, b) => a - b)[Math.floor(all.length / 2)] ?? 0;
  /** A disk that takes several times as long as most others deserves a look. */
  const median = $derived(middle(osds.map((osd) => osd.commit_ms).filter((ms) => ms > 0)));
  const isSlow = (osd: Osd): boolean => osd.commit_ms > 10 && osd.commit_ms > 5 * median;

  function stateOf(osd: Osd): string {
    const words = [osd.up ? "up" : "down", ...(osd.in ? [] : ["out"]), ...(osd.full ? [osd.full] : [])];
    return words.join(", ");
  }
</script>

<div class="head">
  <h1>Disks</h1>
  <label>
    <span class="unseen">Show only</span>
    <input type="search" placeholder="Filter: host, osd.3, down" bind:value={filter} />
  </label>
</div>
<table>
  <thead>
    <tr>
      <th>OSD</th>
      <th>State</th>
      <th class="wide">Class</th>
      <th class="number wide">PGs</th>
      <th class="number">Commit latency</th>
      <th class="number">Used</th>
      <th class="wide full"><span class="unseen">Share</span></th>
      <th class="number wide">Size</th>
      {#if live.mayChange}<th><span class="unseen">Actions</span></th>{/if}
    </tr>
  </thead>
  {#each hosts as [host, disks] (host)}
    <tbody>
      <tr class="host"><th colspan="9" scope="rowgroup">{host || "no host"} <span>{counted(disks.length, "disk")}</span></th></tr>
      {#each disks as osd (osd.id)}
        <tr>
          <td>osd.{osd.id}</td>
          <td class={{ bad: !osd.up || osd.full === "full", warn: osd.up && (!osd.in || osd.full !== "") }}>{stateOf(osd)}</td>
          <td class="wide quiet">{osd.class}</td>
          <td class="number wide">{count(osd.pgs)}</td>
          <td class={["number", { warn: isSlow(osd) }]}>
            {osd.up ? milliseconds(osd.commit_ms) : "–"}{isSlow(osd) ? " (slow)" : ""}
          </td>
          <td class="number">{percent(osd.used, osd.size)}</td>
          <td class="wide full">
            <Bar part={osd.used} whole={osd.size} tone={osd.full === "full" ? "blocked" : osd.full ? "fewer" : "plain"} />
          </td>
          <td class="number wide">{bytes(osd.size)}</td>
          {#if live.mayChange}
            <td class="number">
              <Actions
                subject="osd.{osd.id}"
                actions={[osd.in ? ["Mark out", { do: "osd out", osd: osd.id }] : ["Mark in", { do: "osd in", osd: osd.id }]]}
              />
            </td>
          {/if}
        </tr>
      {/each}
    </tbody>
  {/each}
</table>
{#if shown.length === 0}<p class="quiet none">No disk matches “{filter}”.</p>{/if}

<style>
  .host th {
    padding-top: 1.75rem;
    border-bottom-color: var(--line);
    color: var(--text);
    font-size: 1rem;
    font-weight: 600;
  }

  .host span {
    margin-left: 0.5rem;
    color: var(--quiet);
    font-size: 0.8667rem;
    font-weight: 400;
  }

  .full {
    width: 16%;
    min-width: 5rem;
    vertical-align: middle;
  }

  .bad {
    color: var(--blocked);
    font-weight: 600;
  }

  .warn {
    color: var(--fewer);
    font-weight: 600;
  }

  .none {
    margin-top: 1.5rem;
  }
</style>
