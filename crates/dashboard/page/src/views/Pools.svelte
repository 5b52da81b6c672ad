<script lang="ts">
  import type { Pool } from "../lib/api";
  import { bytes, count, rate } from "../lib/format";
  import { live } from "../lib/live.svelte";
  import Actions from "../parts/Actions.svelte";

  let { pools }: { pools: Pool[] } = $props();
</script>

<div class="head"><h1>Pools</h1></div>
{#if pools.length === 0}
  <p class="quiet">There are none yet. <code>ceph osd pool create data</code> creates one.</p>
{:else}
  <table>
    <thead>
      <tr>
        <th>Pool</th>
        <th class="wide">Application</th>
        <th class="number wide">Copies</th>
        <th class="number">PGs clean</th>
        <th class="number wide">Objects</th>
        <th class="number">Data</th>
        <th class="number wide">Room for</th>
        <th class="number wide">Reading</th>
        <th class="number wide">Writing</th>
        {#if live.mayChange}<th><span class="unseen">Actions</span></th>{/if}
      </tr>
    </thead>
    <tbody>
      {#each pools as pool (pool.id)}
        <tr>
          <td class="name">{pool.name}</td>
          <td class="wide quiet">{pool.application || "–"}</td>
          <td class="number wide">{pool.copies}</td>
          <td class={["number", { warn: pool.pgs_clean < pool.pgs }]}>
            {pool.pgs_clean < pool.pgs ? `${count(pool.pgs_clean)} of ${count(pool.pgs)}` : `all ${count(pool.pgs)}`}
          </td>
          <td class="number wide">{count(pool.objects)}</td>
          <td class="number">{bytes(pool.stored)}</td>
          <td class="number wide">{bytes(pool.available)}</td>
          <td class="number wide">{rate(pool.read_bytes)}</td>
          <td class="number wide">{rate(pool.write_bytes)}</td>
          {#if live.mayChange}
            <td class="number">
              <Actions
                subject={pool.name}
                actions={[
                  ["Scrub", { do: "pool scrub", pool: pool.name }],
                  ["Deep scrub", { do: "pool deep-scrub", pool: pool.name }],
                ]}
              />
            </td>
          {/if}
        </tr>
      {/each}
    </tbody>
  </table>
{/if}

<style>
  .warn {
    color: var(--fewer);
    font-weight: 600;
  }
</style>
