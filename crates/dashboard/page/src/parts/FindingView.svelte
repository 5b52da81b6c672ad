<!-- One cause: what is wrong, what it means, what helps. -->
<script lang="ts">
  import type { Finding } from "../lib/api";
  import { sentence } from "../lib/format";
  import Command from "./Command.svelte";
  import Mark, { SEVERITIES } from "./Mark.svelte";
  import Safety from "./Safety.svelte";

  interface Props {
    finding: Finding;
    /** Commands that were explained further up. */
    seen: Set<string>;
    /** Whether to say how bad it is. */
    labelled: boolean;
  }

  let { finding, seen, labelled }: Props = $props();

  const effects = $derived(
    [
      ["Data", finding.data],
      ["I/O", finding.io],
      ["Waiting", finding.waiting.text],
    ].filter(([, text]) => text),
  );
</script>

<article data-cause={finding.cause}>
  {#if labelled}<p class="severity"><Mark severity={finding.severity} />{SEVERITIES[finding.severity]}</p>{/if}
  <h3>{finding.sentence}</h3>
  <div class="columns">
    <dl>
      {#each effects as [name, text] (name)}
        <dt>{name}</dt>
        <dd class={{ quiet: text === "not affected" }}>{sentence(text ?? "")}</dd>
      {/each}
    </dl>
    <ul class="commands">
      {#each finding.commands as advice (advice.command)}
        <li>
          <Command text={advice.command} />
          {#if !seen.has(advice.command)}
            <p class="small does">
              {sentence(advice.does)}.
              {#if advice.risk}<strong>Risk:</strong> {advice.risk}.{/if}
            </p>
            <Safety safe={advice.safe} why={advice.why} />
          {/if}
        </li>
      {/each}
      {#if finding.commands.length === 0}<li class="quiet">There is nothing to do.</li>{/if}
    </ul>
  </div>
  {#if finding.evidence.length > 0}
    <details class="small">
      <summary>Evidence</summary>
      <ul class="evidence">
        {#each finding.evidence as line, n (n)}<li>{sentence(line)}</li>{/each}
      </ul>
    </details>
  {/if}
</article>

<style>
  article {
    padding: 1.75rem 0;
    border-top: 1px solid var(--line);
  }

  .severity {
    display: flex;
    gap: 0.5rem;
    align-items: center;
    font-size: 0.8667rem;
    font-weight: 600;
  }

  h3 {
    max-width: 44rem;
    margin-top: 0.4rem;
    overflow-wrap: anywhere;
    font-size: 1.2rem;
    font-weight: 600;
    line-height: 1.4;
  }

  .columns {
    display: grid;
    grid-template-columns: minmax(0, 44rem) minmax(12rem, 1fr);
    gap: 1.25rem 3rem;
    margin-top: 1.25rem;
  }

  dl {
    display: grid;
    grid-template-columns: 4rem 1fr;
    gap: 0.5rem 0.75rem;
    grid-column: 2;
    align-content: start;
    font-size: 0.9333rem;
  }

  dt {
    color: var(--quiet);
  }

  dd {
    overflow-wrap: anywhere;
  }

  .commands {
    display: grid;
    grid-row: 1;
    gap: 1.25rem;
    align-content: start;
  }

  .does {
    margin-top: 0.5rem;
  }

  details {
    margin-top: 1.25rem;
  }

  summary {
    width: max-content;
    color: var(--quiet);
    cursor: pointer;
  }

  .evidence {
    display: grid;
    gap: 0.25rem;
    margin-top: 0.5rem;
    overflow-wrap: anywhere;
  }

  @media (max-width: 62rem) {
    .columns {
      grid-template-columns: minmax(0, 1fr);
    }

    dl,
    .commands {
      grid-row: auto;
      grid-column: auto;
    }
  }
</style>
