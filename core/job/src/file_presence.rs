//! Asks a node which block files it has, also while one of its disks fails.
use mews_base::id::{Hash, NodeId};
use mews_cluster::{effect::PeerError, task::Cx};

use crate::pacing::run_concurrently;

/// Whether a node has a file of each block; `None` if only a disk that fails may have it.
pub(crate) async fn ask_for_files(
    cx: &Cx,
    node: NodeId,
    blocks: &[Hash],
) -> Result<Vec<Option<bool>>, PeerError> {
    const QUESTIONS_IN_FLIGHT: usize = 4;
    let ask = |blocks: Vec<Hash>| async move {
        match cx.has_blocks(node, blocks).await {
            Err(PeerError::Disk(reason)) => {
                log::debug!("node {node} cannot look for a block: {reason}");
                Ok(None)
            }
            answer => answer.map(Some),
        }
    };
    if let Some(has_files) = ask(blocks.to_vec()).await? {
        return Ok(has_files.into_iter().map(Some).collect());
    }
    // One such block fails the whole question, although other disks may have the rest.
    let questions = blocks.iter().map(|block| ask(vec![*block])).collect();
    let answers = run_concurrently(QUESTIONS_IN_FLIGHT, questions).await?;
    Ok(answers.into_iter().map(|has_files| has_files?.pop()).collect())
}
